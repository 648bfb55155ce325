# Three members of etcd, and a client that has test commands in /opt/antithesis/test/v1/main. Expect a pass.
name: etcd

x-cluster: &cluster
  ETCD_INITIAL_CLUSTER: etcd0=http://etcd0:2380,etcd1=http://etcd1:2380,etcd2=http://etcd2:2380
  ETCD_INITIAL_CLUSTER_STATE: new
  ETCD_INITIAL_CLUSTER_TOKEN: etcd-cluster
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380

x-healthcheck: &healthcheck
  test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1:2379/health"]
  interval: 5s
  timeout: 3s
  retries: 12

services:
  etcd0:
    image: etcd/server:latest
    container_name: etcd0
    hostname: etcd0
    environment:
      <<: *cluster
      ETCD_NAME: etcd0
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd0:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd0:2380
    healthcheck: *healthcheck
    networks:
      etcd-net:
        ipv4_address: 10.20.20.10

  etcd1:
    image: etcd/server:latest
    container_name: etcd1
    hostname: etcd1
    environment:
      <<: *cluster
      ETCD_NAME: etcd1
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd1:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd1:2380
    healthcheck: *healthcheck
    networks:
      etcd-net:
        ipv4_address: 10.20.20.11

  etcd2:
    image: etcd/server:latest
    container_name: etcd2
    hostname: etcd2
    environment:
      <<: *cluster
      ETCD_NAME: etcd2
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd2:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd2:2380
    healthcheck: *healthcheck
    networks:
      etcd-net:
        ipv4_address: 10.20.20.12

  client:
    image: etcd/client:latest
    container_name: client
    hostname: client
    init: true
    environment:
      ETCD_MEMBERS: etcd0:2379 etcd1:2379 etcd2:2379
    depends_on:
      - etcd0
      - etcd1
      - etcd2
    networks:
      etcd-net:
        ipv4_address: 10.20.20.20

networks:
  etcd-net:
    driver: bridge
    ipam:
      config:
        - subnet: 10.20.20.0/24
