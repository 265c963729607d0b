"""One run of a cluster in virtual time, from one seed: model, faults and checks. Pure."""
