# The work is done by .ci/run and `cargo xtask`, which run in the same way on any machine.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

# A new commit of a pull request ends the run of the last one.
concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  gate:
    runs-on: ubuntu-24.04
    # The third-party programs of the tests are Debian's.
    container: &debian
      image: debian:12
      options: --privileged --init --cgroupns=host --volume /tmp
    timeout-minutes: 90
    steps:
      - &toolchain
        name: Install git, a linker and rustup
        run: |
          apt-get update -q
          apt-get install -q -y --no-install-recommends ca-certificates curl gcc git libc6-dev zstd
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          curl --proto '=https' -fsS https://sh.rustup.rs | sh -s -- -y --profile minimal --default-toolchain none
          echo "$HOME/.cargo/bin" >>"$GITHUB_PATH"
      - &history
        uses: actions/checkout@v5
        with:
          # The upgrade test builds the previous release from the history.
          fetch-depth: 0
          persist-credentials: false
      - &micromamba
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: rustup toolchain install
      # The cache has the dependencies' builds and the linker, and is saved once for each lock file.
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/bin/bpf-linker
            ~/.cargo/registry
            /var/cache/swarm-xtask/gate/target/*/build/*
            !/var/cache/swarm-xtask/gate/target/*/build/swarm*
            /var/cache/swarm-xtask/releases
          key: gate-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'rust-toolchain.toml', 'tests/releases/*/source') }}
      - run: .ci/run
      - if: failure()
        run: tar -czf test-results.tar.gz -C /var/cache/swarm-xtask/gate/target test-results
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: results-gate
          path: test-results.tar.gz

  # Each part starts on a new machine with no tool in its cache, so a missing step of the set-up fails here.
  release-tier:
    if: &daily_and_tags github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || startsWith(github.ref, 'refs/tags/v')
    strategy:
      fail-fast: false
      matrix:
        part: [full-hosts, full-sim, full-properties, full-packages, full-lint, arm64]
    runs-on: ubuntu-24.04
    container: *debian
    timeout-minutes: 180
    steps:
      - *toolchain
      - *history
      - *micromamba
      - run: rustup toolchain install
      - &dependencies
        uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            target/debug/build/*
            !target/debug/build/swarm*
          key: dependencies-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'rust-toolchain.toml') }}
      - run: cargo xtask test ${{ matrix.part }}
      # The names of tests have colons, which those of an artifact's files must not.
      - if: failure()
        run: tar -czf test-results.tar.gz -C target test-results
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: results-${{ matrix.part }}
          path: test-results.tar.gz

  # A tag waits for the first three parts.
  nightly:
    if: *daily_and_tags
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(startsWith(github.ref, 'refs/tags/v') && '["advisories", "kernels", "machines"]' || '["advisories", "kernels", "machines", "containerd", "leaks", "sim", "fuzz", "soak"]') }}
    runs-on: ubuntu-24.04
    container: *debian
    timeout-minutes: 360
    steps:
      - *toolchain
      - *history
      - *micromamba
      - run: rustup toolchain install
      - *dependencies
      - run: .ci/nightly ${{ matrix.part }}

  packages:
    if: startsWith(github.ref, 'refs/tags/v')
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # The binaries need no newer glibc than the one that they are built with.
    container: debian:12
    timeout-minutes: 90
    steps:
      - *toolchain
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check the tag against Cargo.toml
        run: |
          version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"$/\1/p' Cargo.toml)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::the tag is $GITHUB_REF_NAME, but Cargo.toml has version $version"
            exit 1
          fi
      - run: rustup toolchain install
      - run: cargo xtask dist
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ runner.arch }}
          path: target/dist/
          if-no-files-found: error

  release:
    needs: [gate, release-tier, nightly, packages]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          pattern: packages-*
      - name: Combine and verify the checksums
        run: |
          mv packages-*/swarm* .
          sort -k 2 packages-*/SHA256SUMS >SHA256SUMS
          sha256sum --check --strict SHA256SUMS
      - name: Publish the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "${GITHUB_REF_NAME#v}" \
            --notes "Read the [changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md) before you upgrade." \
            swarm* SHA256SUMS
