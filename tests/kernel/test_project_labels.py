"""SELinux's labels of a project's files. A kernel without SELinux keeps them as plain attributes."""

import os

import pytest
from tests.kernel.test_project_data import Shop

from overweave.agent.project.base.labels import make_folders, read_label, write_label
from overweave.agent.project.files.mount_labels import SHARED_LABEL, share_tree

pytestmark = pytest.mark.kernel
OF_SRV, OF_SAMBA = b"unconfined_u:object_r:var_t:s0\0", b"system_u:object_r:samba_share_t:s0\0"
PRIVATE = b"system_u:object_r:container_file_t:s0:c1,c2\0"


def test_updated_file_keeps_its_label(project_hosts, tmp_path):
    shop = Shop(project_hosts, tmp_path / "shop").start()
    (page := shop.folder / "www/page").write_text("one")
    shop.up()
    assert write_label(shipped := shop.a.engine.locate("/srv/overweave/shop/www/page"), PRIVATE)
    page.write_text("two")
    shop.up()
    assert (shipped.read_text(), read_label(shipped)) == ("two", PRIVATE)


def test_folder_that_we_make_has_no_label_by_its_name(project_hosts, tmp_path):
    """Without a policy, a new folder gets no label at all. That passes for a choice, as `tmp_t` does."""
    shop = Shop(project_hosts, tmp_path / "shop")
    (top := shop.a.engine.locate("/srv/overweave")).mkdir(0o750, parents=True, exist_ok=True)
    assert write_label(top, OF_SRV)
    shop.start()
    assert read_label(top / "shop") == OF_SRV

    make_tree(tmp_path, {"srv": OF_SRV, "share": OF_SAMBA})
    for parent in ("srv", "share"):
        make_folders(f"{tmp_path}/{parent}/tmp/cache")
        share_tree(f"{tmp_path}/{parent}/tmp/cache")
    labels = [read_label(tmp_path / name) for name in ("srv/tmp", "srv/tmp/cache", "share/tmp/cache")]
    assert labels == [OF_SRV, SHARED_LABEL, b""]


def test_copied_folder_has_no_label_by_its_name(tmp_path):
    """As rsync and tar leave data that comes from a host without SELinux."""
    of_tmp, of_run = (OF_SRV.replace(b"var_t", kind) for kind in (b"tmp_t", b"var_run_t"))
    by_name = {"top/app/tmp": of_tmp, "top/app/tmp/cache": of_tmp, "top/run": of_run}
    chosen = {"top/other": of_tmp, "top/run/other": of_tmp, "top/app/tmp/share": OF_SAMBA}
    make_tree(tmp_path, {"top": OF_SRV, "top/app": OF_SRV, **by_name, **chosen})
    share_tree(str(tmp_path / "top"))
    labels = {name: read_label(tmp_path / name) for name in (*by_name, *chosen)}
    assert labels == dict.fromkeys(by_name, SHARED_LABEL) | chosen


def make_tree(top, labels):
    for name, label in labels.items():
        os.makedirs(top / name, exist_ok=True)
        assert write_label(top / name, label)


def test_sharing_changes_only_the_labels_that_nobody_has_chosen(tmp_path):
    before = dict.fromkeys(("top", "top/a", "top/a/b", "outside"), OF_SRV)
    make_tree(tmp_path, before := before | {"top/private": PRIVATE, "top/samba": OF_SAMBA})
    (tmp_path / "top/link").symlink_to("../outside")
    share_tree(str(tmp_path / "top"))
    after = {name: read_label(tmp_path / name) for name in before}
    assert after == before | dict.fromkeys(("top", "top/a", "top/a/b"), SHARED_LABEL)


def test_sharing_leaves_a_folder_with_a_chosen_label_unread(tmp_path):
    make_tree(tmp_path, before := {"top": OF_SAMBA, "top/a": OF_SRV})
    share_tree(str(tmp_path / "top"))
    assert {name: read_label(tmp_path / name) for name in before} == before
