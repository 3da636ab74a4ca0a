name: nightly
on:
  schedule: [{ cron: '17 2 * * *' }]
  workflow_dispatch:
permissions: { contents: read }
jobs:
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/prerequisites
      - run: make nightly
  portable:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: make portable
  soak:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      # The soak builds an earlier version from its commit.
      - uses: actions/checkout@v4
        with: { fetch-depth: 0 }
      - uses: ./.github/actions/prerequisites
      - run: scripts/prerequisites
      - run: make audit
      - run: make soak
        if: ${{ !cancelled() }}
  seeds:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/prerequisites
      - run: scripts/prerequisites
      - run: make sim MINUTES=90
      - run: make chaos MINUTES=60
        if: ${{ !cancelled() }}
      - uses: actions/upload-artifact@v4
        if: ${{ failure() }}
        with:
          name: failures
          path: |
            target/scenarios
            target/chaos
