"""Parsers for the values that operators type, and quoting for the files that hold them."""
