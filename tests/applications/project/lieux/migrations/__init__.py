"""Its tables, and the extensions that they need."""
