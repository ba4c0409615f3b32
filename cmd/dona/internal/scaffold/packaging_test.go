//go:build unix

package scaffold

import (
	"bytes"
	"os"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// These plugins use native code, a library's data file and their own while they load, so they
// start only if they have all three. got is an ES module, pino finds its transport from the
// location of its caller, and dotenv prints a random tip.
const (
	nodeWithFiles = `import { readFileSync } from 'node:fs';
import bcrypt from 'bcrypt';
import dotenv from 'dotenv';
import got from 'got';
import pino from 'pino';
import { chromium } from 'playwright-core';
import { serve } from './dodona/analysis';

dotenv.config({ quiet: !process.argv.includes('--describe') });
pino({ transport: { target: 'pino-pretty' } });
const value = Number(readFileSync(__dirname + '/queries/answer.sql', 'utf8').split(' ')[1]);
const detail = [value, bcrypt.hashSync('', 4), chromium.name(), typeof got.post, readFileSync('unit.txt', 'utf8')].join(' ');
if (require.main === module) serve({ name: 'mine', version: '0.1.0' }, async ({ canary }) => (canary?.requests ? { value, hasValue: true, detail } : { detail }));
`
	pythonWithFiles = `from importlib.machinery import PathFinder
from pathlib import Path

import certifi
import psycopg2.extensions
from dodona.analysis import EvaluateReply, Plugin, serve

# A machine's Python may have imported its own certifi at startup.
bundle = Path(PathFinder.find_spec(certifi.__name__).origin).with_name("cacert.pem")
assert "/.libraries/" in psycopg2._psycopg.__file__ and "/.libraries/" in str(bundle)
assert "CERTIFICATE" in bundle.read_text()
value = int((Path(__file__).parent / "queries" / "answer.sql").read_text().split()[1])
detail = f"{psycopg2.extensions.adapt(value)} {open('unit.txt').read()}"
serve(Plugin(name="mine", version="0.1.0"), lambda request, call: EvaluateReply(detail=detail))
`
)

func TestLibrariesAndDataFilesAreIncluded(t *testing.T) {
	forEachLanguage(t, []string{Python, Node}, func(a *author) {
		a.create("analysis")
		a.succeeds("cd mine; mkdir queries; echo select 42 >queries/answer.sql; echo orders >unit.txt; echo private >stray.key", "")
		if a.lang == Node {
			a.system.Write("mine/main.ts", nodeWithFiles)
			a.succeeds("cd mine; npm install --no-audit bcrypt@6 @types/bcrypt@6 dotenv@17 got@14 pino@9 pino-pretty@13 playwright-core@1", "")
		} else {
			a.requireDebian("certifi", "psycopg2")
			a.system.Write("mine/main.py", pythonWithFiles)
			a.succeeds("make -C mine", "(?s)libraries that every host requires: certifi, psycopg2.*does not start.*AssertionError")
			a.succeeds(`cd mine; /usr/bin/python3 -m venv --without-pip .venv
				cp -RL /usr/lib/python3/dist-packages/certifi* /usr/lib/python3/dist-packages/psycopg2* .venv/lib/*/site-packages`, "")
		}
		a.succeeds("make -C mine test", `(?s)data files: queries/answer.sql, unit.txt\n.*native code.*14 passed, 0 failed`)
		built := a.read("mine/bin/mine")
		a.succeeds("make -C mine", "built")
		if !bytes.Equal(built, a.read("mine/bin/mine")) {
			a.Error("the same sources produced another file")
		}

		a.succeeds("mkdir built; cp mine/bin/mine built; rm -r mine", "")
		a.succeeds("dona plugin call built/mine --timeout 1m || true", "42.* orders")
		a.startOnHosts()
	})
}

// startOnHosts requires that built/mine starts as a dropped, an installed and a cluster plugin.
func (a *author) startOnHosts() {
	for name, command := range map[string]string{
		"dropped":   "cp built/mine dropped-plugins",
		"installed": "dona plugin install --lock built/mine --plugin-dir installed-plugins",
	} {
		host := a.system.NewHost(name)
		systest.Must(a, os.Mkdir(a.system.Path(name+"-plugins"), 0o755))
		a.succeeds(command, "")
		host.Flags = append(host.Flags, "--plugin-dir", a.system.Path(name+"-plugins"))
		host.Configure("plugins: {analysis: {mine: {required: true, restricted: true}}}")
		host.Serve()
		conn := host.Dial()
		systest.Until(a, "the "+name+" plugin to start", func() bool { return workload.Plugin(a.T, conn, "analysis", "mine").GetPid() != 0 })
		a.succeeds("dona plugin reload mine --timeout 2m --host "+host.GRPC, "")
	}
	cluster := a.system.StartClusterOn(nil, "", "member")
	a.Logf("%s", cluster.MustDona("plugin cluster install", a.system.Path("built/mine")))
}
