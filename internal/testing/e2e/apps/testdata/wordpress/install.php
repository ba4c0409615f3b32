<?php
// Creates the tables, five editors and the content.
define('WP_INSTALLING', true);
$_SERVER['HTTP_HOST'] = getenv('SITE_HOST');
require 'public/wp-load.php';
require 'public/wp-admin/includes/upgrade.php';

wp_install('Bakery', 'admin', 'admin@example.com', true, '', getenv('PASSWORD'));
foreach (range(1, 5) as $n) {
    wp_insert_user(['user_login' => "user$n", 'user_pass' => getenv('PASSWORD'), 'role' => 'editor']);
}
wp_update_post([
    'ID' => 2,
    'post_name' => 'contact',
    'post_title' => 'Contact',
    'post_content' => '<p>Visit us on Mondays.</p><img src="/wp-content/uploads/logo.png" alt="Logo">',
]);
wp_update_post(['ID' => 1, 'post_content' => '<p>Welcome. <a href="/?page_id=2">Contact us</a>.</p>']);
update_option('permalink_structure', getenv('PERMALINKS') ?: '');
delete_option('rewrite_rules');
