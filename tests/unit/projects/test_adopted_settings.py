"""What the way back from an adoption keeps of a container's settings."""

import pytest

from overweave.projects.adoption.settings import describe_settings


@pytest.mark.parametrize("umask", [None, 0, 0o27])
def test_umask_is_kept_even_if_it_masks_nothing(umask):
    inspected = {
        "Id": "abc",
        "Config": {"Image": "app", "Labels": {}},
        "HostConfig": {"NetworkMode": "shop_default", "Umask": umask},
    }
    assert describe_settings({"inspected": inspected, "defaults": {}}).get("umask") == umask
