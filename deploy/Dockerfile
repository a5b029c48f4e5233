# Build from the repository's root: docker build --file deploy/Dockerfile --tag quorate .

FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
RUN CARGO_PROFILE_RELEASE_STRIP=true cargo build --locked --release -p quorate-cli

FROM debian:bookworm-slim
# Backups to cloud stores need the certificate authorities.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /src/target/release/quorate /usr/local/bin/
COPY LICENSE-APACHE LICENSE-MIT /usr/share/doc/quorate/
# A new Docker volume takes its owner from this directory.
RUN install -d -o 10001 -g 10001 -m 700 /data
# Kubernetes can check `runAsNonRoot` only for a numeric user.
USER 10001:10001
ENV HOME=/data
VOLUME /data
EXPOSE 7000/udp 7000/tcp 8080
ENTRYPOINT ["quorate"]
