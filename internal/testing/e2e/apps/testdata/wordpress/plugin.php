<?php
// The site's own plugin. CHANGE selects what the team has changed in it.
add_filter('pre_http_request', fn() => new WP_Error('offline', 'This site has no network.'));

switch (getenv('CHANGE')) {
    case 'lost-save-route':
        add_filter('rest_endpoints', function (array $routes): array {
            unset($routes['/wp/v2/posts/(?P<id>[\d]+)']);
            return $routes;
        });
        break;
    case 'rejected-saves':
        add_filter('rest_pre_insert_post', fn() => new WP_Error('invalid', 'A field is missing.', ['status' => 400]));
        break;
    case 'broken-dashboard':
        add_action('load-index.php', fn() => removed_function());
        break;
    case 'broken-pages':
        add_filter('page_template', fn() => removed_function());
        break;
    case 'changed-text':
        add_filter('the_content', fn(string $text) => str_replace('on Mondays', 'on any day of the week', $text));
        add_filter('option_blogname', fn() => 'Bakery and coffee shop');
        break;
}
