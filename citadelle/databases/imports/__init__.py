"""Import a database from another PostgreSQL by logical replication, then cut over to it.

The subscription (PostgreSQL manual, 29) connects through a relay container that can reach only the
source server (config/pod/import.conf.j2). Each row is written with the privileges of its table's
owner. The source's answers are treated as data, and never become part of the SQL that runs here.
The two servers' catalogs are compared to report what the copy lacks, and their tables to prove it.
"""
