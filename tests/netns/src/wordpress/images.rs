//! Images of Debian's MariaDB, nginx and WordPress with PHP-FPM. Like the official ones, they fill
//! an empty volume at their first start.

use std::{fs, path::Path, process::Command};

use swarm_testkit::{
    lab::{Lab, Layer, Start, busybox, find_binary, write_script},
    netns::run,
};

struct Image {
    name: &'static str,
    /// Shell patterns of the files that are copied with their libraries.
    binaries: &'static str,
    data: &'static str,
    /// Further files with their text. Containers run `start`.
    files: &'static [(&'static str, &'static str)],
}

const IMAGES: [Image; 3] = [
    Image {
        name: "mariadb",
        binaries: "/usr/sbin/mariadbd /usr/bin/{mariadb-dump,my_print_defaults}",
        data: "/usr/bin/mariadb-install-db /usr/share/mariadb",
        files: &[("start", MARIADB)],
    },
    Image {
        name: "nginx",
        binaries: "/usr/sbin/nginx",
        data: "/etc/nginx/fastcgi.conf /var/{lib,log}/nginx /run",
        files: &[("start", "#!/bin/sh\nexec nginx -g 'daemon off;'\n")],
    },
    Image {
        name: "wordpress",
        binaries: "/usr/sbin/php-fpm* /usr/lib/php/*/{ctype,mysqli,mysqlnd,opcache}.so",
        data: "/usr/share/{wordpress,zoneinfo}",
        files: &[
            ("start", WORDPRESS),
            ("etc/php.ini", PHP_INI),
            ("etc/php-fpm.conf", FPM_CONF),
            ("usr/share/wordpress/wp-config.php", WP_CONFIG),
        ],
    },
];

const MARIADB: &str = r"#!/bin/sh
set -e
options='--user=mysql --datadir=/var/lib/mysql --skip-name-resolve --innodb-log-file-size=8M'
[ -d /var/lib/mysql/mysql ] || mariadb-install-db --force --skip-test-db $options
cat >/tmp/init.sql <<END
create database if not exists wordpress;
grant all on wordpress.* to wordpress identified by '$MARIADB_PASSWORD';
END
exec mariadbd $options --skip-ssl --socket=/tmp/socket --init-file=/tmp/init.sql
";

const WORDPRESS: &str = "#!/bin/sh
set -e
if [ ! -e /var/www/html/index.php ]; then
    cp -R /usr/share/wordpress/. /var/www/html
    chown -R www-data /var/www/html
fi
exec /usr/sbin/php-fpm* --nodaemonize -c /etc/php.ini --fpm-config /etc/php-fpm.conf
";

const PHP_INI: &str = "extension=ctype
extension=mysqlnd
extension=mysqli
zend_extension=opcache
";

const FPM_CONF: &str = "error_log = /proc/self/fd/2
[www]
user = www-data
listen = 0.0.0.0:9000
pm = static
pm.max_children = 3
clear_env = no
";

const WP_CONFIG: &str = "<?php
define('DB_HOST', 'db');
define('DB_NAME', 'wordpress');
define('DB_USER', 'wordpress');
define('DB_PASSWORD', getenv('WORDPRESS_DB_PASSWORD'));
define('WP_HTTP_BLOCK_EXTERNAL', true);
define('DISABLE_WP_CRON', true);
$table_prefix = 'wp_';
require_once ABSPATH . 'wp-settings.php';
";

const USERS: &str = "root:x:0:0::/:/bin/sh\nwww-data:x:33:33::/:\nmysql:x:99:99::/:\n";
const GROUPS: &str = "root:x:0:\nwww-data:x:33:\nmysql:x:99:\n";

/// Copies an image's files out of the packages that set-up has unpacked.
fn copy(Image { binaries, data, .. }: &Image, root: &Path) -> anyhow::Result<()> {
    let chroot = find_binary("with-wordpress")?;
    let listed = run(Command::new(&chroot).args(["bash", "-c", &format!("ldd {binaries}")]))?;
    let is_library = |word: &&str| word.starts_with('/') && !word.ends_with(':');
    let libraries: Vec<_> = listed.split_whitespace().filter(is_library).collect();
    // Only an installation creates the targets of the two excluded links.
    let pack = format!(
        "tar -ch --exclude=ca-bundle.crt --exclude=localtime {binaries} {data} {}",
        libraries.join(" ")
    );
    let pipe = r#"set -o pipefail; "$0" bash -c "$1" | tar -xC "$2""#;
    let mut bash = Command::new("bash");
    run(bash.args(["-c", pipe]).arg(chroot).arg(pack).arg(root)).map(drop)
}

/// Pushes each image with the tags `1` and `2`.
pub fn push_images(lab: &Lab) -> anyhow::Result<()> {
    for image in &IMAGES {
        let root = lab.directory().join(image.name);
        busybox(&root)?;
        copy(image, &root)?;
        fs::write(root.join("etc/passwd"), USERS)?;
        fs::write(root.join("etc/group"), GROUPS)?;
        for (path, text) in image.files {
            write_script(&root, path, text)?;
        }
        let layer = Layer::of(&root)?;
        for tag in [1, 2] {
            let start = Start {
                command: &["/start"],
                environment: &["PATH=/bin:/usr/bin:/usr/sbin", &format!("TAG={tag}")],
                user: "",
            };
            lab.push_to_hub_mirror(&format!("{}:{tag}", image.name), &layer, &start)?;
        }
    }
    Ok(())
}
