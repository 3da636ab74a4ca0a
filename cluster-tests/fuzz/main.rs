//! Fuzzes the parser that `PARSER` names. The corpus is the folder with that name.
#![no_main]

#[path = "../tests/protocols/parsers"]
mod parsers {
    pub(crate) mod checks;
}

use std::sync::LazyLock;

static CHECK: LazyLock<fn(&[u8])> = LazyLock::new(|| {
    let name = std::env::var("PARSER").expect("PARSER is set");
    let all = parsers::checks::all();
    let parser = all.get(&*name).expect("a parser of checks.rs");
    for (number, sample) in parser.samples.iter().enumerate() {
        std::fs::write(format!("{name}/sample-{number}"), sample).expect("the corpus is writable");
    }
    parser.check
});

libfuzzer_sys::fuzz_target!(init: { LazyLock::force(&CHECK); }, |bytes: &[u8]| CHECK(bytes));
