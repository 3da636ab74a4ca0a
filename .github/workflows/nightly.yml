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
