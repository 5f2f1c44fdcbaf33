# One server of a replicated store. Build it in the folder of this repository:
#   docker build --tag shoal --file examples/runtime/production/Dockerfile .
#   export SHOAL_KEY=$(openssl rand -base64 32)    # keep it: clients and restarts need the same key
#   docker run --detach --env SHOAL_KEY --volume shoal:/data --publish 7946:7946 --publish 7946:7946/udp --publish 8300:8300 shoal
FROM python:3.13-slim
COPY . /src
RUN pip install --no-cache-dir /src && rm -r /src && useradd --uid 1000 shoal && install -d -o shoal /data
USER shoal
VOLUME /data
# SIGTERM, which `docker stop` sends, ends it well within the ten seconds that it may take.
ENTRYPOINT ["shoal", "serve", "--directory", "/data", "--bind", "0.0.0.0", "--store-port", "8300", "--metrics", "0.0.0.0:9102"]
HEALTHCHECK --start-period=15m --interval=10s --timeout=5s \
  CMD ["python", "-c", "import urllib.request as u; u.urlopen('http://127.0.0.1:9102/ready', timeout=4)"]
