name: nightly
on:
  schedule: [{ cron: '17 2 * * *' }]
  workflow_dispatch:
permissions: { contents: read }
jobs:
  soak:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v4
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
