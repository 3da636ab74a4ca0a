name: ci
on:
  push: { branches: [main] }
  pull_request:
permissions: { contents: read }
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # RUSTFLAGS would replace the flags of .cargo/config.toml.
    env: { CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUSTFLAGS: -Dwarnings }
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/prerequisites
      - run: .ci/run
  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - run: brew install nats-server
      - run: make test
