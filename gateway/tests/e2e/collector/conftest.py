import pytest

from e2e.collector.programs import Programs
from e2e.harness.programs import COLLECTOR


@pytest.fixture
def programs(testbed):
    return Programs(str(testbed.corten), str(COLLECTOR.path), testbed.directory)
