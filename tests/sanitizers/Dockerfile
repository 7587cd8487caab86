# These stages continue docker/Dockerfile, to which _image.py appends them. No user gets their image.

FROM extension AS sanitized-extension
ARG PG_MAJOR
ARG REPORTS
COPY sanitizers/*.c /tmp/sanitizers/
# The linker sends the calls of these functions to exact_sizes.c.
ARG WRAPPED="palloc pstrdup MemoryContextAlloc MemoryContextStrdup ExtractSetVariableArgs filter_input filter_output"
# UBSan is linked statically and hidden, since it otherwise sets ASan's log_path instead of its own.
RUN options="-O1 -g -fno-omit-frame-pointer -Wall -Werror -fno-strict-aliasing -fPIC -shared -DREPORTS=\"${REPORTS}\" \
      -fsanitize=address,undefined -fno-sanitize-recover=all -static-libubsan -Wl,--exclude-libs=ALL" \
 && gcc $options -I/tmp -I/usr/include/postgresql/${PG_MAJOR}/server $(printf -- '-Wl,--wrap=%s ' ${WRAPPED}) \
      -o /tmp/sanitizers/announce.so /tmp/*.c /tmp/sanitizers/*.c \
 && gcc $options -o /tmp/sanitizers/read_hook.so /tmp/preload/read_hook.c /tmp/sanitizers/ubsan_options.c

FROM pg AS sanitized
ARG PG_MAJOR
USER root
# ASan must be loaded before the C library, to replace malloc. It becomes a dependency of Debian's
# binary, because launch.py sets LD_PRELOAD itself.
RUN apt-get update && apt-get install -y libasan8 patchelf && rm -rf /var/lib/apt/lists/* \
 && patchelf --add-needed libasan.so.8 "$(dpkg-divert --truename /usr/lib/postgresql/${PG_MAJOR}/bin/postgres)"
# The governor would take ASan's terabytes of address space for allocated memory, and refuse any more.
RUN mkdir -p /usr/local/lib/citadelle/postgres \
 && echo 'import signal; signal.pause()' > /usr/local/lib/citadelle/postgres/governor.py
COPY --from=sanitized-extension /tmp/sanitizers/*.so /usr/lib/postgresql/${PG_MAJOR}/lib/
# Each report is a file on the data volume, which outlasts a restart. PostgreSQL frees nothing when it
# exits, so leaks are not looked for. read_hook.so comes before ASan, but replaces none of its functions.
ARG REPORTS
RUN install -d -o postgres -g postgres ${REPORTS}
ENV ASAN_OPTIONS=log_path=${REPORTS}/report:detect_leaks=0:verify_asan_link_order=0:handle_abort=1:quarantine_size_mb=16 \
    PATH=/usr/lib/postgresql/${PG_MAJOR}/bin:${PATH}
USER postgres
