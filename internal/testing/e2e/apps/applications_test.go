//go:build linux

package apps

// An application is released from its old to its new version: once unchanged, and once with each
// mistake and each healthy change.
//
// Its scripts run in bash, in a directory of the version that starts as a copy of testdata/NAME.
// The programs of the version's packages and of the tools are on PATH, and these variables are set:
//
//	PACKAGE    the directory of the version's packages
//	TOOLS      the directory of the tools
//	TESTDATA   the directory testdata
//	PASSWORD   the password of all users
//	VARIANT    v1 or v2
//	CHANGE     the name of the version's change, if any
//	PORT       the port to listen on
//	DATA       a directory that the versions share
//	SITE       the site's public URL, whose host name is SITE_HOST
type application struct {
	name     string
	old, new string   // arguments of testdata/install
	tools    string   // likewise, for programs that both versions or the visitors use
	env      []string // for all scripts of a version

	build    string // runs before each version starts
	database string // runs beside the versions, and listens on $DATA/db.sock
	prepare  string // runs once, after the build of the old version
	serve    string
	health   string // a path for the health check, if the application listens before it can respond
	seed     client // stores the site's content through the old version
	visit    client // what each visitor does
	rollout  string // more settings for TestExplore, in YAML's flow style

	mistakes []change // the visit, or else the usage, must fail with each of these
	healthy  []change
}

// A finding is what reveals a mistake, or that a change is healthy.
type finding int

const (
	// TestReleases: the usage if there is one, and otherwise the rehearsal.
	byDefault finding = iota
	// TestExplore: only a rehearsal with explore: browser.
	byExploring
	// Both tests, because they reach it in different ways: through the visitors' requests, and
	// through a page's scripts, a listed path or explore_login.
	byExploringOrUsage
)

// A change alters the deployment of the new version.
type change struct {
	name  string
	env   string // a variable for the application's scripts
	after string // a script that runs after the build
	usage *usage // replaces the application's visits
	found finding

	// If this is set, either verdict is accepted. A wrong one is shown as a miss.
	excuse string
}

// notPublic is the excuse for a mistake that no page shows.
const notPublic = "not public"

const hexoPlugins = "hexo-generator-index@3.0.0 hexo-renderer-ejs@2.0.0 hexo-renderer-stylus@3.0.1 hexo-theme-landscape@1.0.0"

var django = application{
	name:  "django",
	old:   "conda python=3.11 django=3.2.24 gunicorn=23.0.0 whitenoise=6.6.0",
	new:   "conda python=3.11 django=4.2.25 gunicorn=23.0.0 whitenoise=6.6.0",
	env:   []string{"DJANGO_SETTINGS_MODULE=settings"},
	build: `python -m django collectstatic --no-input`,
	prepare: `python -m django migrate
		python -m django shell -c "from django.contrib.auth.models import User
for n in '1234': User.objects.create_superuser('user' + n, password='` + password + `')"`,
	serve:   `exec gunicorn --threads 4 --access-logfile access.log --bind 127.0.0.1:$PORT 'django.core.wsgi:get_wsgi_application()'`,
	visit:   open("/", "#login-form"),
	rollout: `explore_login: {page: "/admin/login/?next=/admin/", user: user1}, rehearse_paths: [/admin/auth/user/]`,
	mistakes: []change{
		{name: "no-accounts", env: "DATABASE=empty.sqlite3", found: byExploring, usage: &usage{users: times(1, logIn("/admin/", loggedIn, "user1"))}},
		{name: "no-static-files", after: `rm -r static`},
		{name: "no-static-manifest", env: "STORAGE=ManifestStaticFilesStorage", after: `rm static/staticfiles.json`},
		{name: "wrong-allowed-hosts", env: "ALLOWED_HOST=staging.example.com"},
	},
}

var applications = []application{
	django,
	wordpress,
	wordpressWithQueries(),
	dokuwiki,
	nextjs,
	sveltekit,
	untidy,
	{
		name:  "gitea",
		old:   "conda gitea=1.25.4",
		new:   "conda gitea=1.25.5",
		build: `./configure >app.ini`,
		prepare: `gitea --config $PWD/app.ini migrate
			gitea --config $PWD/app.ini admin user create --username team --email team@example.com --password ` + password,
		serve: `exec gitea --config $PWD/app.ini web`,
		seed: command(`git init --initial-branch main
			echo '# Tools' >README.md
			git add README.md
			git -c user.name=team -c user.email=team@example.com commit --message 'Add a README'
			git push http://team:` + password + `@${SITE#http://}/team/tools.git main`),
		visit: all(
			open("/", ".home"),
			open("/team/tools", "#readme"),
			command(`git clone $SITE/team/tools.git && test -f tools/README.md`),
		),
		mistakes: []change{
			{name: "wrong-repository-root", env: "REPOSITORIES=repositories"},
			{name: "wrong-root-url", env: "SUBPATH=/git"},
			{name: "installer-page", env: "INSTALLED=false"},
		},
	},
	{
		name:  "json-server",
		old:   "npm json-server@0.16.3",
		new:   "npm json-server@0.17.4",
		serve: `exec json-server db.json --host 127.0.0.1 --port $PORT $FLAGS`,
		visit: all(call("/products", ""), call("/products/1", ""), call("/orders", `{"product": 1}`)),
		mistakes: []change{
			{name: "no-cors", env: "FLAGS=--noCors"},
			{name: "empty-database", after: `cp empty.json db.json`, found: byExploringOrUsage},
			{name: "read-only", env: "FLAGS=--read-only", excuse: notPublic},
		},
	},
	{
		name:    "node-red",
		old:     "npm node-red@3.1.15",
		new:     "npm node-red@4.0.9",
		serve:   `exec node-red --userDir $PWD --port $PORT -D uiHost=127.0.0.1 -D editorTheme.tours=false $FLAGS flows.json`,
		visit:   all(open("/sensors", "#sensors"), open("/", ".red-ui-flow-node")),
		rollout: `rehearse_paths: [/sensors]`,
		mistakes: []change{
			{name: "no-flows", after: `rm flows.json`, found: byExploringOrUsage},
			{name: "wrong-admin-root", env: "FLAGS=-D httpAdminRoot=/admin"},
		},
	},
	{
		name:  "prometheus",
		old:   "conda prometheus=2.14.0",
		new:   "conda prometheus=2.34.0",
		tools: "conda prometheus=2.34.0",
		build: `echo "scrape_configs: [{job_name: self, scrape_interval: 5s, static_configs: [{targets: ['127.0.0.1:$PORT']}]}]" >prometheus.yml`,
		serve: `exec prometheus --web.listen-address 127.0.0.1:$PORT $FLAGS`,
		visit: all(
			command(`promtool query instant $SITE up | grep self`),
			call("/api/v1/label/job/values", ""),
		),
		rollout: `rehearse_paths: [/api/v1/label/job/values]`,
		mistakes: []change{
			{name: "wrong-route-prefix", env: "FLAGS=--web.route-prefix=/prometheus"},
			{name: "no-scrape-jobs", after: `echo 'scrape_configs: []' >prometheus.yml`, found: byExploringOrUsage},
			{name: "wrong-cors-origin", env: "FLAGS=--web.cors.origin=https://staging.example.com"},
		},
	},
	{
		name: "swagger-ui",
		old:  "npm swagger-ui-dist@4.19.1",
		new:  "npm swagger-ui-dist@5.17.14",
		build: `cp -r $PACKAGE/node_modules/swagger-ui-dist public
			cp openapi.json swagger-initializer.js public
			./configure >nginx.conf`,
		serve: `exec nginx -p $PWD -c nginx.conf -e stderr`,
		visit: open("/", ".opblock"),
		mistakes: []change{
			{name: "no-specification", after: `rm public/openapi.json`, found: byExploringOrUsage},
			{name: "no-media-types", env: "TYPES="},
			{name: "directory-listing", env: "ROOT=."},
		},
	},
	{
		name:  "verdaccio",
		old:   "npm verdaccio@5.33.0",
		new:   "npm verdaccio@6.1.6",
		build: `./configure >config.yaml`,
		serve: `exec verdaccio --config $PWD/config.yaml --listen 127.0.0.1:$PORT`,
		seed: command(`echo '{"name": "part", "version": "1.0.0"}' >package.json
			npm publish --registry $SITE --${SITE#http:}/:_authToken=none`),
		visit: command(`npm install --registry $SITE --prefix . part`),
		mistakes: []change{
			{name: "wrong-url-prefix", env: "URL_PREFIX=/npm/"},
			{name: "empty-storage", env: "STORAGE=./storage", found: byExploringOrUsage},
			{name: "login-required", env: "ACCESS=authenticated", found: byExploringOrUsage},
		},
	},
	{
		name:  "vite",
		old:   "npm vite@5.4.19",
		new:   "npm vite@6.4.6",
		tools: "npm serve@14.2.8",
		build: `VITE_VERSION=$VARIANT vite build --base ${BASE:-/}`,
		serve: `exec serve --single ${ROOT:-dist} --no-clipboard --listen tcp://127.0.0.1:$PORT`,
		visit: open("/", "#app h1"),
		mistakes: []change{
			{name: "no-assets", after: `rm -r dist/assets`},
			{name: "wrong-base", env: "BASE=/shop/"},
			{name: "source-directory", env: "ROOT=."},
		},
	},
	{
		name:  "docsify",
		old:   "conda caddy=2.11.1",
		new:   "conda caddy=2.11.2",
		tools: "npm docsify@4.13.1",
		build: `cp -r $TOOLS/node_modules/docsify/lib public
			./configure >Caddyfile`,
		serve: `exec caddy run`,
		visit: open("/", "h1#handbook"),
		mistakes: []change{
			{name: "no-content", after: `rm public/README.md`, found: byExploringOrUsage},
			{name: "wrong-domain", env: "DOMAIN=staging.example.com"},
			{name: "no-library", after: `rm -r public/lib`},
		},
	},
	{
		name:  "hexo",
		old:   "npm hexo@6.3.0 " + hexoPlugins,
		new:   "npm hexo@7.3.0 " + hexoPlugins,
		tools: "npm serve@14.2.8",
		build: `ln -s $PACKAGE/node_modules .
			sed 's/^{/{"hexo": {},/' $PACKAGE/package.json | grep -vF "${OMIT:-no plugin}" >package.json
			./configure >_config.yml
			hexo generate`,
		serve: `exec serve public --no-clipboard --listen tcp://127.0.0.1:$PORT`,
		visit: all(open("/", ".article-title"), open("/opening/", ".article-title")),
		mistakes: []change{
			{name: "missing-theme", env: "THEME=next"},
			{name: "no-style-renderer", env: "OMIT=hexo-renderer-stylus"},
			{name: "no-template-renderer", env: "OMIT=hexo-renderer-ejs"},
		},
	},
	{
		name: "jupyter",
		old:  "conda python=3.11 notebook=7.4.7",
		new:  "conda python=3.11 notebook=7.5.6",
		serve: `exec jupyter-notebook --no-browser --ip 127.0.0.1 --port $PORT --notebook-dir ${ROOT:-notebooks} \
			--ServerApp.local_hostnames ${DOMAIN:-$SITE_HOST} --IdentityProvider.token="$TOKEN"`,
		visit: open("/", `.jp-DirListing-item[title*="sales.ipynb"]`),
		mistakes: []change{
			{name: "token-required", env: "TOKEN=" + password},
			{name: "wrong-host-name", env: "DOMAIN=staging.example.com"},
			{name: "empty-directory", after: `rm notebooks/*`, found: byExploringOrUsage},
		},
	},
	{
		name:  "tiddlywiki",
		old:   "npm tiddlywiki@5.2.7",
		new:   "npm tiddlywiki@5.3.6",
		serve: `exec tiddlywiki ${WIKI:-wiki} --listen host=127.0.0.1 port=$PORT $FLAGS`,
		visit: open("/", `.tc-tiddler-exists[data-tiddler-title="Welcome"]`),
		mistakes: []change{
			{name: "wrong-directory", env: "WIKI=."},
			{name: "wrong-path-prefix", env: "FLAGS=path-prefix=/wiki"},
			{name: "login-required", env: "FLAGS=username=team password=" + password},
		},
	},
}
