//! A disk whose syncs a test can delay, hang or fail.
//!
//! A process that is started with [`BadDisk::env`] preloads a small library, which replaces
//! `fsync` and `fdatasync`. Before each sync the library reads one number from a file, and the
//! test rewrites that file. The library is compiled with `cc`, which Rust needs for linking anyway.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::nats::Folder;

const LIBRARY: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>

static int read_mode(void) {
    int mode = 0;
    FILE *file = fopen(getenv("BAD_DISK_MODE"), "re");
    if (file) {
        if (fscanf(file, "%d", &mode) != 1) mode = 0;
        fclose(file);
    }
    return mode;
}

static int disturbed(const char *name, int descriptor) {
    int mode;
    while ((mode = read_mode()) == HANG) poll(NULL, 0, 20);
    if (mode == FAIL) {
        errno = EIO;
        return -1;
    }
    poll(NULL, 0, mode);
    int (*real)(int) = (int (*)(int))dlsym(RTLD_NEXT, name);
    return real(descriptor);
}

int fsync(int descriptor) { return disturbed("fsync", descriptor); }
int fdatasync(int descriptor) { return disturbed("fdatasync", descriptor); }
"#;

/// The modes that are not a delay in ms.
const HANG: i32 = -1;
const FAIL: i32 = -2;

/// The disk of all processes that were started with its variables. It is healthy at first.
#[derive(Debug)]
pub struct BadDisk {
    folder: Folder,
}

impl BadDisk {
    /// Compiles the library.
    pub fn new() -> Result<Self> {
        let folder = Folder::new()?;
        let compiled = Command::new("cc")
            .args([format!("-DHANG={HANG}"), format!("-DFAIL={FAIL}")])
            .args(["-shared", "-fPIC", "-o"])
            .arg(folder.path("disk.so"))
            .arg(folder.file("disk.c", LIBRARY)?)
            .arg("-ldl")
            .output()?;
        ensure!(compiled.status.success(), "cc failed: {compiled:?}");
        Ok(Self { folder })
    }

    /// The environment variables for a process that uses this disk.
    pub fn env(&self) -> Vec<(String, String)> {
        let path = |name| self.folder.path(name).display().to_string();
        vec![
            ("LD_PRELOAD".into(), path("disk.so")),
            ("BAD_DISK_MODE".into(), path("mode")),
        ]
    }

    /// Makes each sync take this much longer.
    pub fn delay(&self, delay: Duration) {
        self.set(delay.as_millis().try_into().expect("a delay is short"));
    }

    /// Makes each sync wait until the mode changes.
    pub fn hang(&self) {
        self.set(HANG);
    }

    /// Makes each sync fail with `EIO`.
    pub fn fail(&self) {
        self.set(FAIL);
    }

    /// Makes the disk healthy again.
    pub fn heal(&self) {
        self.set(0);
    }

    /// Renames the file into place, so that no process reads half of it.
    fn set(&self, mode: i32) {
        let written = self.folder.file("mode.new", &mode.to_string());
        let written = written.expect("the folder is writable");
        std::fs::rename(written, self.folder.path("mode")).expect("the folder is writable");
    }
}
