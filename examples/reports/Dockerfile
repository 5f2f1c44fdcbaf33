# One server. Put Shoal's wheel into this folder, and run `docker build --tag reports:1 .`
FROM python:3.13-slim
# The operator's commands need curl. As process 1, tini forwards signals and reaps orphans.
RUN apt-get update && apt-get install --yes --no-install-recommends curl tini \
  && rm -r /var/lib/apt/lists/* \
  && useradd --uid 1000 reports && install --directory --owner reports /data
COPY requirements.txt shoal-*.whl /app/
RUN pip install --no-cache-dir --requirement /app/requirements.txt /app/shoal-*.whl
# Also copy your job's packages and data files, but not `secrets/`.
COPY *.py /app/
RUN chmod -R a+rX /app
USER 1000
WORKDIR /data
VOLUME /data
ENTRYPOINT ["tini", "--", "python", "/app/server.py", "--directory", "log"]
