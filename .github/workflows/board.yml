# A mutation run, on demand. Its artifact has each bug's result: see docs/contributing/mutants.md.
name: board

on: workflow_dispatch

permissions:
  contents: read

jobs:
  board:
    runs-on: ubuntu-latest
    container: rust:1.100-bookworm
    timeout-minutes: 330
    steps:
      - uses: actions/checkout@v7
      - run: cargo nightly board
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: board
          path: target/mutants/board.*
          overwrite: true
