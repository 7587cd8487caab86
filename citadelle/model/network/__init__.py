"""Network flows, listeners, firewall and NAT rules, pools, LDAP and the virtual address."""
