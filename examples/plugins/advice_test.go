package plugins_test

import (
	"os/exec"
	"testing"
)

// The driver runs the guide's script after each second of simulated releases.
const scriptDriver = `
import contextlib, io, json, os, random, re, sys

with open(sys.argv[1]) as guide:
    section = guide.read().split("## Let your check decide alone")[1]
script = compile(re.search("python\n(#!.*?)\n` + "```" + `", section, re.S)[1], "failures.py", "exec")
os.environ["DONA_CHECK_COMPARISON_FILE"] = "comparison.json"
random.seed(1)

def rolls_back(per_second, canary_errors):
    all = {side: {"requests": 0, "symptoms": [{"symptom": "failure", "requests": 0}]} for side in ("canary", "stable")}
    for share in [0.05] * 30 + [0.25] * 30 + [0.5] * 30 + [1] * 30:
        for _ in range(per_second):
            side, errors = ("canary", canary_errors) if random.random() < share else ("stable", 0.02)
            all[side]["requests"] += 1
            all[side]["symptoms"][0]["requests"] += random.random() < errors
        try:
            with contextlib.redirect_stdout(io.StringIO()):
                exec(script, {"open": lambda _: io.StringIO(json.dumps({"all": all}))})
        except SystemExit as exit:
            if exit.code == 2:
                return True
    return False

for per_second in (6, 100):
    healthy, bad = (sum(rolls_back(per_second, errors) for _ in range(100)) for errors in (0.02, 0.25))
    print(per_second, "requests/s: rolled back", healthy, "healthy and", bad, "bad versions of 100")
    assert healthy <= 1 and bad >= 95
`

func TestGuideScriptAsAdvice(t *testing.T) {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("missing tool: python3")
	}
	out, err := exec.Command("python3", "-c", scriptDriver, "../../docs/releases/checks.md").CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Error(err)
	}
}
