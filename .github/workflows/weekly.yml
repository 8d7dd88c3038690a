name: All tests with the newest Docker and Compose

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  engine:
    name: Fetch the engine that all shards boot
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - shell: bash
        run: |
          static=https://download.docker.com/linux/static/stable/x86_64
          newest=$(curl -fsS "$static/" | grep -oE 'docker-[0-9]+(\.[0-9]+){2}\.tgz' | sort -V | tail -n 1)
          curl -fsS "$static/$newest" | tar -xz
          curl -fsSL -o docker/docker-compose \
            https://github.com/docker/compose/releases/latest/download/docker-compose-linux-x86_64
          chmod +x docker/docker-compose
          docker/dockerd --version
          docker/docker-compose version
          tar -cf engine.tar docker # An artifact keeps no modes.
      - uses: actions/upload-artifact@v4
        with:
          name: engine
          path: engine.tar
          retention-days: 2

  shard:
    needs: engine
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        number: [1, 2, 3, 4, 5, 6]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # Some tests run earlier releases.
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/download-artifact@v5
        with:
          name: engine
          path: build
      - name: Let root read the checkout, and verify Debian's packages
        run: |
          sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
          sudo apt-get update
          sudo apt-get install --yes debian-archive-keyring
      - run: tar -xf build/engine.tar -C build
      - run: sudo env "PATH=$PATH" OVERWEAVE_TEST_ENGINE=build/docker scripts/test --all --shard ${{ matrix.number }}/6
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: shard-${{ matrix.number }}
          path: build/all

  record:
    needs: shard
    if: ${{ !cancelled() }}
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - uses: actions/download-artifact@v5
        with:
          pattern: shard-*
          merge-multiple: true
          path: build/all
      - run: scripts/setup --only test
      - run: .venv/bin/python -m tests.harness.whole_run record "build/all/$GITHUB_SHA"
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: record
          path: build/all/*/record.json
