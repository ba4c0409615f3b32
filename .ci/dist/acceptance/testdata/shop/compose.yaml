name: shop
services:
  db:
    image: redis
    command: redis-server --protected-mode no --appendonly yes --appendfsync always --dir /data
    restart: unless-stopped
    cap_drop: [AUDIT_WRITE] # machine.sh withholds it
    ports: ["127.0.0.1:6379:6379"] # for a version that is a directory
    volumes: ["data:/data"]
volumes:
  data:
