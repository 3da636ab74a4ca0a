//! What the SDKs need beyond the protocol, by the name in their connect command. They send no version
//! of their own.

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Library {
    #[default]
    Other,
    Dart,
    CSharp,
}

impl Library {
    pub(super) fn named(name: &str) -> Self {
        match name {
            "dart" => Self::Dart,
            "csharp" => Self::CSharp,
            _ => Self::Other,
        }
    }

    /// Whether it subscribes again after an unsubscribe push that asks for it. Dart does from 0.19.1 on.
    pub(super) fn resubscribes(self) -> bool {
        self != Self::Dart
    }

    /// Whether it could mix the publications in a reply with the pushes after it, which another thread handles.
    pub(super) fn needs_whole_recovery(self) -> bool {
        self == Self::CSharp
    }
}
