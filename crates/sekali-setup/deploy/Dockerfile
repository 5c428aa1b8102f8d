# An image with the binary and root certificates. Put the static `sekali` of a release beside this file.
FROM alpine:3 AS base
RUN mkdir /data

FROM scratch
# The clients for NATS, Redis and SQS trust the system's certificates.
COPY --from=base /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=base --chown=65532:65532 /data /data
COPY sekali /sekali
USER 65532:65532
WORKDIR /data
# The image has no /tmp, and only /data can be written.
ENV TMPDIR=/data
EXPOSE 8686
ENTRYPOINT ["/sekali"]
CMD ["serve"]
