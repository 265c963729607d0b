"""The ``groups`` workload: one namespace over several clusters, and transactions across them."""
