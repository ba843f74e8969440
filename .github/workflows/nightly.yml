name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    container: rust:1.95-bookworm
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/setup
      - uses: actions/cache@v4
        with:
          path: target
          key: nightly-build-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.ci/rocksdb') }}
      - run: make build && gateway/package/portable
      # The parts test the binary that the packages contain. An archive keeps the files executable.
      - run: tar --create --file binaries.tar --directory target portable/corten release/loadtest
      - uses: actions/upload-artifact@v4
        with:
          name: binaries
          path: binaries.tar
          retention-days: 3
      - id: list
        run: echo "parts=[$(.ci/release-check --list | sed 's/.*/"&"/' | paste -sd,)]" >>"$GITHUB_OUTPUT"

  release-check:
    needs: build
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.build.outputs.parts) }}
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95-bookworm
      # The tests mount file systems and create network namespaces.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade suite builds the last release.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      # Only what takes long to compile, because a repository's caches are limited to 10 GB.
      - uses: actions/cache@v4
        with:
          path: |
            target/rocksdb-*
            target/tools/go
            target/tools/corten-*
            ${{ matrix.part == 'rust' && 'target/debug' || '' }}
          key: nightly-${{ matrix.part }}-${{ hashFiles('Cargo.lock', 'Makefile', '.ci/*', 'gateway/tests/e2e/harness/programs.py') }}
      - uses: actions/download-artifact@v5
        with:
          name: binaries
      - run: tar --extract --file binaries.tar
      - run: make release-check PART="$PART" CORTEN="$PWD/portable/corten" LOADTEST="$PWD/release/loadtest"
        env:
          PART: ${{ matrix.part }}

  check:
    strategy:
      fail-fast: false
      matrix:
        target: [advisories, check-minimal, fuzz, plain-cargo, properties]
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95-bookworm
      # The tests mount file systems and create network namespaces.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/setup
      - run: .ci/run "$STEP"
        # Below the limit of the job, so that the next step runs after a timeout.
        timeout-minutes: 340
        env:
          STEP: ${{ matrix.target }}
      - if: failure() && matrix.target == 'fuzz'
        uses: actions/upload-artifact@v4
        with:
          name: fuzz-failures
          path: target/fuzz/failures

  image:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - run: docker build --file gateway/Dockerfile --tag corten .
      - run: docker run --rm corten --version
      - run: docker build --file gateway/Dockerfile --target alloy --tag corten-alloy .
      - run: docker run --detach --name alloy --user 473 corten-alloy
      - run: timeout 60 sh -c 'until docker exec alloy corten queue list; do sleep 1; done'
      - run: docker compose up --build --detach
      - run: examples/compose/check.sh
      - if: failure()
        run: docker compose logs --tail 200
