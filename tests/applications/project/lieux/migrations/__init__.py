"""The migrations that create the application's tables and the extensions that they need."""
