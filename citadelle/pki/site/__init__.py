"""The site's own authority, for the certificates that applications and browsers see.

It signs either a plane's authority, which becomes its intermediate, or each entrance's certificate.
Citadelle's own certificates stay and are still renewed: the way back is to deliver them again.
The site's root is never delivered to a container: see `anchors`.
"""
