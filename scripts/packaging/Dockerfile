# The container images of Serf. `scripts/image` builds both from the source code; `serf help containers` explains them.
#
#   target `empty`      contains only the programs, and is the default
#   target `busybox`    adds a shell, which event handlers, checks and `serf run` need

ARG BUSYBOX=docker.io/library/busybox:1.37-musl
ARG RUST=docker.io/library/rust:1.100-bookworm

# Compiles the static programs of the packages. To skip this stage, name a folder that contains the two programs:
# `--build-context programs=FOLDER`.
FROM $RUST AS programs
WORKDIR /source
COPY . .
RUN processor=$(uname -m) \
    && rustup target add "$processor-unknown-linux-musl" \
    && scripts/package "$processor" \
    && cp "target/package/$processor-linux/serf" "target/package/$processor-linux/serf-ctl" /

# A new volume gets the mode of the folder in the image. With this mode, the agent can write there as any user.
FROM $BUSYBOX AS folders
RUN mkdir -p /folders/var/lib/serf && chmod 1777 /folders/var/lib/serf

FROM $BUSYBOX AS busybox
COPY --from=folders /folders /
COPY --from=programs /serf /serf-ctl /bin/
COPY LICENSE-MIT scripts/packaging/notices /usr/share/doc/serf/
HEALTHCHECK --interval=10s --timeout=5s --start-period=1m CMD ["/bin/serf-ctl", "ready"]
STOPSIGNAL SIGINT
ENTRYPOINT ["/bin/serf", "agent"]

FROM scratch AS empty
COPY --from=folders /folders /
COPY --from=programs /serf /serf-ctl /bin/
COPY LICENSE-MIT scripts/packaging/notices /usr/share/doc/serf/
HEALTHCHECK --interval=10s --timeout=5s --start-period=1m CMD ["/bin/serf-ctl", "ready"]
STOPSIGNAL SIGINT
ENTRYPOINT ["/bin/serf", "agent"]
