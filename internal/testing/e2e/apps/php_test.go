//go:build linux

package apps

import (
	"net/http"
	"net/url"
	"time"
)

// Debian has one version of each of these applications, so a release changes only the site's own files.
const (
	phpPackages       = "debian php8.2-cli php8.2-common php8.2-opcache php8.2-mysql php8.2-xml php8.2-mbstring mariadb-server-core"
	wordpressPackages = "debian wordpress wordpress-theme-twentytwentyone libjs-underscore"
	dokuwikiPackages  = "debian dokuwiki libjs-jquery libjs-jquery-cookie libjs-jquery-ui php-phpseclib"

	servePHP = `exec "$TESTDATA/php/php" -S 127.0.0.1:$PORT -t public`
)

var (
	readBlog = all(
		read("/", "Hello world!"),
		load("/wp-content/themes/twentytwentyone/style.css", "text/css", ".site-header"),
		read("/contact/", "Visit us"),
		load("/wp-content/uploads/logo.png", "image/*", "PNG"),
	)
	readDashboard = read("/wp-admin/", "At a Glance")
	editPost      = all(read("/wp-admin/edit.php", "Hello world!"), savePost)
)

var wordpress = application{
	name:     "wordpress",
	old:      wordpressPackages,
	new:      wordpressPackages,
	tools:    phpPackages,
	env:      []string{"PERMALINKS=/%postname%/"},
	build:    `"$TESTDATA/wordpress/build"`,
	database: `exec "$TESTDATA/wordpress/database"`,
	prepare:  `"$TESTDATA/php/php" "$TESTDATA/wordpress/install.php"`,
	serve:    servePHP,
	visit:    readBlog,
	rollout:  `explore_login: {page: /wp-login.php, user: user1}, rehearse_paths: [/wp-admin/edit.php]`,
	mistakes: []change{
		{name: "lost-save-route", usage: threeEditors(humanPace)},
		{name: "lost-save-route-busy", env: "CHANGE=lost-save-route", usage: threeEditors(fastPace)},
		{name: "rejected-saves", usage: threeEditors(humanPace)},
		{name: "broken-dashboard", found: byExploringOrUsage, usage: &usage{arrive: wordpressLogin, users: times(1, readDashboard), pace: humanPace}},
		{name: "broken-pages"},
		{name: "no-images", after: `rm -r public/wp-content/uploads`, found: byExploring},
	},
	healthy: []change{
		{name: "changed-text", found: byExploringOrUsage, usage: threeEditors(humanPace)},
	},
}

// wordpressWithQueries has WordPress's default URLs, in which the query selects the page.
func wordpressWithQueries() application {
	app := wordpress
	app.name = "wordpress-queries"
	app.env, app.rollout = nil, ""
	app.visit = all(read("/", "Hello world!"), read("/?p=1", "Hello world!"), read("/?page_id=2", "Visit us"))
	app.healthy = nil
	app.mistakes = []change{
		{name: "broken-pages", usage: &usage{users: times(accounts, app.visit), pace: humanPace}},
		{name: "broken-pages-at-night", env: "CHANGE=broken-pages", found: byExploring},
	}
	return app
}

func threeEditors(pace time.Duration) *usage {
	users := append(times(3, editPost), readBlog, readBlog)
	return &usage{arrive: wordpressLogin, users: users, pace: pace, writes: true}
}

func wordpressLogin(v *visitor) error {
	form := url.Values{"log": {v.account()}, "pwd": {password}, "redirect_to": {v.url("/wp-admin/profile.php")}}
	return all(read("/wp-login.php", "loginform"), exchange{path: "/wp-login.php", form: form, text: "Log Out"}.check)(v)
}

// savePost uses the route of the block editor.
func savePost(v *visitor) error {
	nonce, err := exchange{path: "/wp-admin/admin-ajax.php?action=rest-nonce", accept: "*/*"}.send(v)
	if err != nil {
		return err
	}
	content := "Edited at " + time.Now().Format(time.TimeOnly)
	form := url.Values{"_wpnonce": {nonce}, "content": {content}}
	return exchange{path: "/wp-json/wp/v2/posts/1?_locale=user", form: form, accept: "application/json", text: content}.check(v)
}

var (
	readWikiHome = read("/doku.php?id=start", "orders flour")
	readWiki     = all(
		read("/", "orders flour"),
		load("/lib/exe/css.php?t=dokuwiki", "text/css", ".dokuwiki"),
		read("/doku.php?id=rota", "orders flour"),
	)
	wikiLogin      = wikiLoginWith(password, http.StatusOK, "Logged in as")
	wrongWikiLogin = wikiLoginWith("mistyped", http.StatusForbidden, "password was wrong")
)

var dokuwiki = application{
	name:    "dokuwiki",
	old:     dokuwikiPackages,
	new:     dokuwikiPackages,
	tools:   phpPackages,
	build:   `./build`,
	prepare: `./prepare`,
	serve:   servePHP,
	visit:   readWiki,
	rollout: `explore_login: {page: "/doku.php?id=start&do=login", user: user1}`,
	mistakes: []change{
		{
			// The status is 500 only without the exception handler of DokuWiki.
			name:  "broken-when-logged-in",
			found: byExploringOrUsage,
			after: `sed -i '1a if (isset($_SERVER["REMOTE_USER"])) { set_exception_handler(null); removed_function(); }' public/lib/tpl/dokuwiki/main.php`,
			usage: &usage{arrive: wikiLogin, users: times(1, readWikiHome), pace: humanPace},
		},
		{
			name:  "no-accounts",
			found: byExploringOrUsage,
			after: `rm public/conf/users.auth.php && touch public/conf/users.auth.php`,
			usage: &usage{users: times(accounts, all(readWikiHome, wikiLogin)), pace: humanPace},
		},
		{
			name:  "template-throws",
			after: `sed -i 's/tpl_content()/removed_function()/' public/lib/tpl/dokuwiki/main.php`,
			found: byExploring,
		},
		{name: "wrong-page-directory", env: "PAGES=empty", after: `mkdir empty`, found: byExploring},
		{name: "broken-style-sheet", after: `rm -r public/vendor/marcusschwarz`, found: byExploring},
	},
	healthy: []change{
		{name: "mistyped-password", usage: wikiUsers(accounts, mistype(wrongWikiLogin, wikiLogin))},
		{name: "forgotten-password", usage: wikiUsers(1, mistype(wrongWikiLogin))},
	},
}

func wikiUsers(count int, typos client) *usage {
	users := times(count, all(readWiki, typos))
	return &usage{arrive: wikiLogin, users: users, pace: humanPace, rejection: http.StatusForbidden}
}

func wikiLoginWith(secret string, status int, text string) client {
	return func(v *visitor) error {
		form := url.Values{"id": {"start"}, "do": {"login"}, "u": {v.account()}, "p": {secret}}
		return exchange{path: "/doku.php?id=start", form: form, status: status, text: text}.check(v)
	}
}
