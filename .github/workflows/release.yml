# A tag such as v0.4.0 makes all packages, installs them on both architectures, and drafts a release.
# Publishing the draft pushes its image and chart to the registry in the repository's variable REGISTRY.
name: release
on:
  push: { tags: ['v*'] }
  release: { types: [published] }
  workflow_dispatch:
permissions: { contents: read }
jobs:
  build:
    if: github.event_name != 'release'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - uses: azure/setup-helm@v4
      - run: sudo apt-get update && sudo apt-get install -y gcc-aarch64-linux-gnu postgresql redis-server
      - run: rustup component add llvm-tools
      - run: make trained release
      - name: Compare the tag with the version
        if: github.ref_type == 'tag'
        run: test -e "target/packages/dunlin-${GITHUB_REF_NAME#v}.tgz"
      - uses: actions/upload-artifact@v4
        with: { name: packages, path: target/packages }
  macos:
    if: github.event_name != 'release'
    runs-on: macos-15
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - run: scripts/macos archive
      - run: tar -xzf target/packages/*-macos-arm64.tar.gz -C target && target/dunlin-*/dunlin --version
      - uses: actions/upload-artifact@v4
        with: { name: macos, path: target/packages }
  install:
    needs: build
    strategy:
      matrix: { runner: [ubuntu-24.04, ubuntu-24.04-arm] }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with: { name: packages, path: target/packages }
      - run: sudo apt-get update && sudo apt-get install -y debootstrap debian-archive-keyring
      - run: make from-source
      - name: Download the previous release, if there is one
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          count=$(gh release list --exclude-drafts --exclude-pre-releases --json tagName --jq length)
          if [ "$count" != 0 ]; then
            gh release download --pattern "*_$(dpkg --print-architecture).deb" --output target/previous.deb
            echo PREVIOUS=target/previous.deb >>"$GITHUB_ENV"
          fi
      - run: sudo --preserve-env=PREVIOUS scripts/packages-test
  draft:
    needs: [install, macos]
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    permissions: { contents: write }
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with: { merge-multiple: true, path: target/packages }
      - run: cd target/packages && sha256sum -- *-macos-* >>SHA256SUMS
      - env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file CHANGELOG.md target/packages/*
  publish:
    if: github.event_name == 'release'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions: { contents: read, packages: write }
    env:
      GH_TOKEN: ${{ github.token }}
      REGISTRY: ${{ vars.REGISTRY }}
    steps:
      - uses: azure/setup-helm@v4
      - run: sudo apt-get update && sudo apt-get install -y skopeo
      - name: Push the image and the chart
        shell: bash
        run: |
          version=${GITHUB_REF_NAME#v} registry=${REGISTRY:?set this variable of the repository}/${GITHUB_REPOSITORY_OWNER,,}
          gh release download "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" \
            --pattern "dunlin-$version.tar" --pattern "dunlin-$version.tgz" --pattern SHA256SUMS
          sha256sum --check --ignore-missing SHA256SUMS
          skopeo login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          skopeo copy --all "oci-archive:dunlin-$version.tar" "docker://$registry/dunlin:$version"
          # The published chart uses the published image.
          tar -xzf "dunlin-$version.tgz"
          sed -i "s|^  repository: dunlin$|  repository: $registry/dunlin|" dunlin/values.yaml
          grep -qx "  repository: $registry/dunlin" dunlin/values.yaml
          helm package dunlin --destination published
          helm push "published/dunlin-$version.tgz" "oci://$registry/charts"
