# `deploy/image build` prepares the context: the program, its libraries, CA certificates and broker.toml.
FROM scratch
COPY root/ /
# A new named volume inherits this owner.
COPY --chown=7440:7440 volume/ /
# Kubernetes can verify runAsNonRoot only for a numeric user.
USER 7440:7440
ENV PATH=/usr/bin ENROUTE_RUN_CONFIG=/etc/enroute/broker.toml
LABEL org.opencontainers.image.title=Enroute org.opencontainers.image.licenses="Apache-2.0 OR MIT"
WORKDIR /data
VOLUME /data
EXPOSE 7440 7441 7442 7480 1883
ENTRYPOINT ["/usr/bin/enroute"]
CMD ["run"]
