"""What a run simulates: disks, the network, clocks, node processes, clients and the operator."""
