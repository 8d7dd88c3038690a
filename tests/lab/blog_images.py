"""Debian's WordPress and MariaDB as images that start as the official ones do, by the same variables."""

from __future__ import annotations

from benchmarks.debian_image import DebianImage

SITE = "usr/share/wordpress"
MODULES = "usr/lib/apache2/modules"
PHP_EXTENSIONS = ("mysqlnd", "mysqli", "ctype")

APACHE_SETTINGS = f"""\
LoadModule mpm_prefork_module /{MODULES}/mod_mpm_prefork.so
LoadModule authz_core_module /{MODULES}/mod_authz_core.so
LoadModule dir_module /{MODULES}/mod_dir.so
LoadModule php_module /{MODULES}/libphp8.2.so
ServerName wordpress
Listen 80
# For two cores: calls that have waited arrive together.
MaxRequestWorkers 8
User nobody
Group nogroup
DefaultRuntimeDir /run
PidFile /run/apache2.pid
ErrorLog /dev/stderr
DocumentRoot /{SITE}
DirectoryIndex index.php
<Files *.php>
    SetHandler application/x-httpd-php
</Files>
"""
PHP_SETTINGS = """\
display_errors = Off
log_errors = On
sendmail_path = /bin/true
zend_extension = opcache
; The image's files have no time, and such files are not cached unless these are off.
opcache.validate_timestamps = 0
opcache.file_update_protection = 0
""" + "".join(f"extension = {name}\n" for name in PHP_EXTENSIONS)
WORDPRESS_SETTINGS = """\
<?php
foreach (['DB_HOST', 'DB_NAME', 'DB_USER', 'DB_PASSWORD'] as $name) {
    define($name, getenv("WORDPRESS_$name"));
}
// A lab has no Internet.
define('WP_HTTP_BLOCK_EXTERNAL', true);
define('DISABLE_WP_CRON', true);
$table_prefix = 'wp_';
require_once ABSPATH . 'wp-settings.php';
"""
START_WORDPRESS = """\
#!/bin/sh
rm -f /run/apache2.pid
exec apache2 -D FOREGROUND
"""
START_MARIADB = """\
#!/bin/sh -e
options="--user=nobody --datadir=/var/lib/mysql --skip-name-resolve --innodb-log-file-size=8M"
if [ ! -e /var/lib/mysql/mysql ]; then
    mariadb-install-db $options --skip-test-db
    mariadbd $options --bootstrap <<END
FLUSH PRIVILEGES;
CREATE DATABASE $MARIADB_DATABASE;
GRANT ALL ON $MARIADB_DATABASE.* TO $MARIADB_USER IDENTIFIED BY '$MARIADB_PASSWORD';
END
fi
exec mariadbd $options "$@"
"""

WORDPRESS = DebianImage(
    "debian-wordpress:1",
    ("wordpress", "wordpress-theme-twentytwentythree", "apache2", "libapache2-mod-php", "php-mysql"),
    (
        "usr/sbin/apache2",
        *(f"{MODULES}/{name}.so" for name in ("mod_mpm_prefork", "mod_authz_core", "mod_dir", "libphp*")),
        *(f"usr/lib/php/*/{name}.so" for name in (*PHP_EXTENSIONS, "opcache")),
    ),
    files=(
        *(f"{SITE}/**/*.{kind}" for kind in ("php", "json", "html", "min.css")),
        *(f"{SITE}/wp-includes/js/wp-emoji-loader.min.js", "usr/share/zoneinfo/UTC"),
    ),
    folders={f"{SITE}/wp-content/uploads": 0o777},
    scripts={
        "etc/apache2/apache2.conf": APACHE_SETTINGS,
        "etc/php/8.2/apache2/php.ini": PHP_SETTINGS,
        f"{SITE}/wp-config.php": WORDPRESS_SETTINGS,
        "usr/bin/start-wordpress": START_WORDPRESS,
    },
    config={"Cmd": ["start-wordpress"], "ExposedPorts": {"80/tcp": {}}, "StopSignal": "SIGWINCH"},
)
MARIADB = DebianImage(
    "debian-mariadb:1",
    ("mariadb-server",),
    ("usr/sbin/mariadbd", *(f"usr/bin/{name}" for name in ("mariadb", "my_print_defaults", "resolveip"))),
    files=("usr/bin/mariadb-install-db", "usr/share/mysql/*.sql", "usr/share/mysql/english/*"),
    folders={"var/lib/mysql": 0o777, "run/mysqld": 0o777, "usr/lib/mysql/plugin": 0o755},
    scripts={"usr/bin/start-mariadb": START_MARIADB},
    config={
        "Entrypoint": ["start-mariadb"],
        "ExposedPorts": {"3306/tcp": {}},
        "Volumes": {"/var/lib/mysql": {}},
    },
)
