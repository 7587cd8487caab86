/*
 * UBSan would read UBSAN_OPTIONS from /proc/self/environ at its first report. PostgreSQL has
 * written its process title there by then, so the options are compiled in.
 */
const char *
__ubsan_default_options(void)
{
	return "print_stacktrace=1:log_path=" REPORTS "/report";
}
