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
    # Ubuntu's chromium is a snap.
    - shell: bash
      run: echo "CHROMIUM=$(command -v google-chrome)" >>"$GITHUB_ENV"
    - shell: bash
      run: scripts/prerequisites packages | xargs sudo scripts/install-packages
