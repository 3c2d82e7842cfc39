"""The one runner of all tests. ../README.md says how to write a test, and `./check --help` how to choose tests."""
