"""Who may do what in the tree: ACLs, logins and the access policy."""
