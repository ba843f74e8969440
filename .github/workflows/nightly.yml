name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      shards: ${{ steps.list.outputs.shards }}
    steps:
      - uses: actions/checkout@v5
      - id: list
        run: echo "shards=$(.ci/nightly --list | jq -Rnc '[inputs]')" >>"$GITHUB_OUTPUT"

  shard:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        shard: ${{ fromJSON(needs.list.outputs.shards) }}
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95-bookworm
      # The tests mount file systems and create network namespaces.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade suite builds old commits.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: .ci/nightly "$SHARD"
        # Below the limit of the job, so that the next step runs after a timeout.
        timeout-minutes: 340
        env:
          SHARD: ${{ matrix.shard }}
      - if: failure() && matrix.shard == 'fuzz'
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
