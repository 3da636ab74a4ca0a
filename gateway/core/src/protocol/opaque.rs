//! Values that pass between the two halves of a protocol, its session and its shell.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

/// A value that the worker carries and cannot read. Only clones of it are equal to it.
#[derive(Debug, Clone)]
pub struct Opaque(Arc<dyn Value>);

trait Value: Any + fmt::Debug + Send + Sync {}

impl<T: Any + fmt::Debug + Send + Sync> Value for T {}

impl Opaque {
    /// Hides the type of a value.
    pub fn new<T: Any + fmt::Debug + Send + Sync>(value: T) -> Self {
        Self(Arc::new(value))
    }

    /// The value. `None`: it has another type, so it belongs to another protocol.
    pub fn get<T: Any>(&self) -> Option<&T> {
        let value: &dyn Any = &*self.0;
        value.downcast_ref()
    }
}

impl PartialEq for Opaque {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
