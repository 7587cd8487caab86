"""Read, survey, rewrite, load and write the dumps of pg_dump and pg_dumpall."""
