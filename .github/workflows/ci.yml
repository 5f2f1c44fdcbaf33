name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  # A change runs `.ci/run` as one job. The nightly run has one job for each stage of `--full`.
  plan:
    runs-on: ubuntu-latest
    outputs:
      stages: ${{ steps.list.outputs.stages }}
    steps:
      - uses: actions/checkout@v7
      - id: list
        run: |
          case "$GITHUB_EVENT_NAME" in
            push | pull_request) stages='[""]' ;;
            *) stages="$(.ci/run --list | jq --raw-input . | jq --slurp --compact-output .)" ;;
          esac
          echo "stages=$stages" >> "$GITHUB_OUTPUT"

  linux:
    name: ${{ matrix.stage || 'ci' }}
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.plan.outputs.stages) }}
    runs-on: ubuntu-latest
    timeout-minutes: 90
    # The real peers are Debian packages, and some tests create network namespaces.
    container:
      image: python:3.11-bookworm
      options: --privileged --init
    env:
      SHOAL_FUZZ_SEED: ${{ github.run_number }}
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # tests of upgrades run earlier releases
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run ${{ matrix.stage }}

  portable:
    name: ${{ matrix.os }}, Python ${{ matrix.python }}
    strategy:
      fail-fast: false
      matrix:
        os: [windows-latest, macos-latest]
        python: ["3.11", "3.15"] # the oldest and the newest that Shoal supports
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: ${{ matrix.python }}
      - run: python -m pip install -c .ci/constraints.txt ".[consul,etcd]" kazoo pytest pytest-timeout
      - run: python -m pytest --noconftest --timeout 600 tests/runtime/portable
