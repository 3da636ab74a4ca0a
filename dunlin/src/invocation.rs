//! The word with which a shell runs this program, for commands that a user copies.

use std::env;

/// `dunlin` if the `PATH` leads to this program. Otherwise its whole path, which works in any folder.
pub(crate) fn of_this_program() -> String {
    let Ok(own) = env::current_exe().and_then(|own| own.canonicalize()) else {
        return "dunlin".into();
    };
    let path = env::var_os("PATH").unwrap_or_default();
    // A relative entry leads elsewhere in another folder.
    let mut folders = env::split_paths(&path).filter(|folder| folder.is_absolute());
    let found = folders.find_map(|folder| {
        let file = folder.join("dunlin").canonicalize().ok()?;
        // A clone has a folder of this name.
        file.is_file().then_some(file)
    });
    match found {
        Some(found) if found == own => "dunlin".into(),
        _ => quote(&own.to_string_lossy()),
    }
}

fn quote(word: &str) -> String {
    let is_plain = |letter: char| letter.is_alphanumeric() || "/._-+".contains(letter);
    match word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}
