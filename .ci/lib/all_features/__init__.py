"""The check `all-features-nemesis`. It needs the namespaces of `isolate`, and `harness` from tests/interop/frameworks."""
