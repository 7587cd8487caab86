"""Use the site's own CA for the certificates that applications and browsers see.

It signs either a plane's CA, which becomes its intermediate, or each endpoint's certificate.
Citadelle's own certificates are still renewed, so reverting only means delivering them again. The
site's root is never delivered to a container: see `anchors`.
"""
