"""Benchmarks that drive agents on loopback through their HTTP API."""
