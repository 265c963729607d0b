"""Kubernetes for the tests of the chart, in namespaces that reach no other network.

    isolation.py        runs a test in user, network, mount and PID namespaces of its own
    control_plane.py    the real etcd, API server and controllers, helm and kubectl
    kubelet.py          a stand-in for scheduler, kubelet and DNS
    sandbox.py          a stand-in for the container runtime: a pod's command as a process

Not covered: images, user ids, resource limits, services' addresses, and the enforcement of network
policies.
"""
