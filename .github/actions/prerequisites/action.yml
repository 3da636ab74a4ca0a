name: prerequisites
description: Installs what the tests need, for the ordinary user of a runner
runs:
  using: composite
  steps:
    - uses: actions/setup-node@v4
      with: { node-version: 22 }
    - uses: actions/setup-go@v5
      with: { go-version: stable, cache: false }
    - uses: mamba-org/setup-micromamba@v2
    # Ubuntu's chromium is a snap, and its nats-server is newer than the oldest supported version.
    - shell: bash
      run: |
        GOBIN="$RUNNER_TEMP/floor" go install github.com/nats-io/nats-server/v2@v2.9.25
        echo "NATS_SERVER_FLOOR=$RUNNER_TEMP/floor/nats-server" >>"$GITHUB_ENV"
        echo "CHROMIUM=$(command -v google-chrome)" >>"$GITHUB_ENV"
    - shell: bash
      run: |
        sudo systemctl mask prometheus
        sudo apt-get update
        scripts/prerequisites packages | xargs sudo apt-get install -y --no-install-recommends
