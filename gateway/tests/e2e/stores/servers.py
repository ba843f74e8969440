"""The servers of the stores suite."""

from e2e.harness import Tool

JVM = "-Xms512m -Xmx512m -XX:TieredStopAtLevel=1"
ELASTICSEARCH_VERSION = "8.19.21"

CHDB = Tool.venv("chdb", "chdb==3.7.2")
ELASTICSEARCH = Tool.maven(
    "elasticsearch", f"org.elasticsearch.distribution.integ-test-zip:elasticsearch:{ELASTICSEARCH_VERSION}:zip"
)
JAEGER = Tool.conda("jaeger-1.31", "jaeger-all-in-one=1.31.0")
OPENSEARCH = Tool.conda("opensearch", "opensearch=3.5.0")
ZIPKIN = Tool.maven("zipkin", "io.zipkin:zipkin-server:3.5.1:jar:slim")
# The packages are unpacked, because installing them would start their services.
UNPACK = """
mkdir "$path" && cd "$path"
apt-get download influxdb rsyslog rsyslog-gnutls libestr0 libfastjson4
for package in *.deb; do dpkg -x "$package" .; done
"""
DEBIAN_SERVERS = Tool("stores-debian", UNPACK, ["apt-get"])
