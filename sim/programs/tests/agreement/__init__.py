"""Compares `orrery-sim flaky` with each native runner, on suites that are drawn from a seed."""
