//go:build unix

package scaffold

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestAMissingAwaitIsNamed(t *testing.T) {
	forEachLanguage(t, []string{Node}, func(a *author) {
		a.create("probe")
		a.system.Write("mine/main.ts", `import { setTimeout } from 'node:timers/promises';
import { serve } from './dodona/probe';

serve({ name: 'mine', version: '0.1.0' }, async () => {
  setTimeout(50).then(() => { throw new Error('refused'); });
  return { result: 'RESULT_SUCCESS' };
});
`)
		a.succeeds("make -C mine", "built")
		// On a busy machine, the command may stop the plugin before the rejection.
		systest.Until(a, "dona plugin call to show the rejection", func() bool {
			out, err := a.try("dona plugin call mine/bin/mine --timeout 1m --address " + a.system.Address())
			return err == nil && strings.Contains(out, "unhandled promise rejection (is an await missing?): Error: refused")
		})
	})
}

// A virtual environment outside the project has the layout of a conda environment.
func TestActiveCondaEnvironment(t *testing.T) {
	forEachLanguage(t, []string{Python}, func(a *author) {
		a.requireDebian("grpc")
		a.create("analysis")
		a.succeeds(`/usr/bin/python3 -m venv --without-pip --system-site-packages full
			/usr/bin/python3 -m venv --without-pip base
			for site in full/lib/*/site-packages base/lib/*/site-packages; do touch $site/prices.py; done`, "")
		const full, base = "CONDA_PREFIX=$PWD/full make -C mine", "CONDA_PREFIX=$PWD/base make -C mine"
		a.succeeds(base, "runs with /usr/bin/python3")
		a.succeeds(full, "runs with /usr/bin/python3")

		a.system.Write("mine/main.py", "import prices\n"+string(a.read("mine/main.py")))
		a.succeeds("CONDA_PREFIX= make -C mine", "(?s)No module named 'prices'.*make PYTHON=")
		a.succeeds(base, "(?s)No module named 'prices'.*install grpcio, protobuf, cryptography and prices.*runs with /usr/bin/python3")
		a.succeeds(full, `(?s)run: make PYTHON=\S*/full/bin/python\n.*runs with /usr/bin/python3`)
		a.succeeds(full+" PYTHON=$PWD/full/bin/python", "(?s)every host requires: prices.*runs with .*/full/bin/python")
		a.succeeds("mine/bin/mine --describe", `"mine"`)
	})
}
