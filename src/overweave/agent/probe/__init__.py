"""Programs and parts that send test packets and watch them arrive."""
