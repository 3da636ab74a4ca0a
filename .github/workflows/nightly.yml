name: nightly
on:
  schedule: [{ cron: '17 2 * * *' }]
  workflow_dispatch:
permissions: { contents: read }
jobs:
  soak:
    runs-on: ubuntu-latest
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with: { node-version: 22 }
      - run: sudo apt-get update && sudo apt-get install -y chromium || true
      - run: sudo systemctl mask prometheus && sudo apt-get install -y --no-install-recommends jsonnet prometheus
      - run: CHROMIUM="$(command -v chromium || command -v google-chrome)" scripts/prerequisites
      - run: make soak
