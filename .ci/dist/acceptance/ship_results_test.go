//go:build linux && systemd

package acceptance

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

type plainStage struct {
	name string
	run  func(plainSite, *testing.T)
}

func (s plainSite) runStages(t *testing.T, stages []plainStage) {
	for _, stage := range stages {
		if !t.Run(stage.name, func(t *testing.T) { stage.run(s, t) }) {
			return
		}
	}
}

// TestShipResults has the cases in which an exit code or a missing warning could mislead.
func TestShipResults(t *testing.T) {
	requireApplications(t)
	newPlainSite(t, "--health /missing").runStages(t, []plainStage{
		{"wrong health path", plainSite.wrongHealthPath}, {"revert", plainSite.revert}, {"late start", plainSite.lateStart},
		{"stalled upload", plainSite.stalledUpload}, {"edits", plainSite.edits}, {"rotation", plainSite.undoneRotation},
		{"settings files", plainSite.settingsFiles}, {"syntax", plainSite.settingsSyntax},
		{"proxy", plainSite.stoppedProxy},
	})
}

func (s plainSite) wrongHealthPath(t *testing.T) {
	s.build(t, "v1", "")
	s.exits(t, 0, killAt("is not healthy yet; if its command or health path is wrong", "dona ship web v1"))
	out := s.exits(t, 10, "dona ship web v1 --max-wait 8s")
	omits(t, out, "dona rollout abort")
	s.exits(t, 0, "dona setup web --health /up; dona ship web v1", "restart web@")
	s.shows(t, "v1 - -")
	s.sh(t, endlessRollouts)
}

func (s plainSite) revert(t *testing.T) {
	s.build(t, "v2", "")
	s.exits(t, 0, `dona ship web v2 >earlier.log 2>&1 &
		until grep -q ' -> ' earlier.log; do sleep 0.1; done
		dona ship web v1
		wait $! || echo "the earlier one exits $?"
		cat earlier.log`, "abort the rollout of", "the earlier one exits 7")
	s.exits(t, 1, "dona rollout promote web --all")
	s.shows(t, "v1 - -")
	s.awaitVersions(t, s.stable(t))

	s.exits(t, 0, "dona ship web v2"+urgently) // the abort was no verdict
	s.shows(t, "v2 - -")
}

// lateStart has a version that would get its rollout only after the revert.
func (s plainSite) lateStart(t *testing.T) {
	s.build(t, "slow", "touch /srv/gate/slow")
	s.exits(t, 0, killAt("not healthy yet", "dona ship web slow"))
	s.exits(t, 0, "dona ship web v2; rm /srv/gate/slow", "which was requested earlier")
	s.awaitVersions(t, s.stable(t))
	s.exits(t, 1, "dona rollout promote web --all")
}

func (s plainSite) stalledUpload(t *testing.T) {
	s.build(t, "late", "")
	s.exits(t, 7, `{ until [ -e resume ]; do sleep 0.1; done; tar -cC late .; } | dona ship web -`+urgently+` >earlier.log 2>&1 &
		until grep -q unpack earlier.log; do sleep 0.1; done
		dona ship web v2
		touch resume
		trap 'cat earlier.log' EXIT
		wait $!`, "superseded")
	s.shows(t, "v2 - -")
}

func (s plainSite) edits(t *testing.T) {
	const applyEdits = "dona ship web --apply-edits" + urgently
	omits(t, s.exits(t, 0, "dona ship web v2", "nothing changed"), "warning")
	out := s.exits(t, 0, "echo SHARED=first-value >>/etc/dona/web.env; dona ship web v2 --json",
		"nothing changed", "dona ship web --apply-edits", `"unchanged":true,"not_live":["SHARED"]`)
	omits(t, out, "first-value")
	omits(t, s.exits(t, 0, applyEdits), "warning", "nothing changed")
	s.shows(t, "v2 - first-value")
	s.exits(t, 0, applyEdits, "nothing changed")
	s.exits(t, 0, "dona ship web v2", "nothing changed")

	s.exits(t, 0, "sed -i /^SHARED=/d /etc/dona/web.env; dona ship web v2", "the edit of SHARED")
	s.exits(t, 0, "dona setup web -- env SHARED=command ./serve; dona ship web v2", "the edit of COMMAND")
	omits(t, s.exits(t, 0, applyEdits), "warning")
	s.shows(t, "v2 - command")

	s.exits(t, 0, "dona setup web -- ./serve; echo OWN=shared >>/etc/dona/web.env")
	omits(t, s.exits(t, 0, "echo OWN=old-key | dona ship web --env-file -"+urgently), "warning")
	s.build(t, "v3", "")
	out = s.exits(t, 0, "echo OWN=edited-key >>/etc/dona/web.env; dona ship web v3"+urgently, "not live: the value of OWN in /etc/dona/web.env")
	omits(t, out, "edited-key", "old-key")
	s.sh(t, "sed -i /^OWN=/d /etc/dona/web.env")
}

func (s plainSite) undoneRotation(t *testing.T) {
	before := s.stable(t)
	s.build(t, "newer", "")
	s.exits(t, 0, "dona ship web newer"+urgently)
	s.exits(t, 0, "echo OWN=rotated-key | dona ship web --env-file -"+urgently)
	out := s.exits(t, 0, "dona ship web --back="+before, "changes OWN")
	s.build(t, "v4", "")
	out += s.exits(t, 0, "dona ship web v4"+urgently, "does not get the value of OWN")
	omits(t, out, "rotated-key", "old-key")
	s.shows(t, "v4 old-key -")
}

func (s plainSite) settingsFiles(t *testing.T) {
	s.sh(t, "cp /etc/dona/web.env saved.env")
	s.write(t, "/etc/dona/web.env", "export STRIPE_KEY=secret-12345\nA=x # note\nB=ab\\cd\nDATABASE_URL=postgres://app:hunter22@db/app\n"+s.sh(t, "cat saved.env"))
	s.build(t, "needy", `printf '#!/bin/sh\necho "cannot log in with hunter22"\nexit 1\n' >serve`)
	out := s.exits(t, 1, "dona ship web needy", "web.env, line 1: ignored", "line 2: systemd makes the comment", "line 3: systemd removes the backslash",
		"cannot log in with [DATABASE_URL]")
	omits(t, out, "secret-12345", "hunter22", "# note")
	if strings.Index(out, "line 3") > strings.Index(out, "dona: start") {
		t.Error("the check must precede the start")
	}

	s.build(t, "v5", "")
	out = s.exits(t, 3, "iconv -t UTF-16 saved.env >/etc/dona/web.env; dona ship web v5", "save it as UTF-8")
	omits(t, out, "dona: install")
	s.sh(t, "cp saved.env /etc/dona/web.env")
}

// settingsSyntax requires Dodona to read random lines as systemd does. Any difference counts as an edit.
func (s plainSite) settingsSyntax(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 0))
	parts := []string{"a", "é", " ", "\t", "#", ";", "=", "$", "${B}", "`", "'", `"`, `\`, `\n`, "\n", "\r\n", "\\\n", "export ", "“"}
	text := s.sh(t, "cat saved.env")
	for i := range 400 {
		text += fmt.Sprint("V", i, "=")
		for range random.IntN(6) {
			text += parts[random.IntN(len(parts))]
		}
		text += "\n"
	}
	s.write(t, "/etc/dona/web.env", text)
	s.sh(t, "dona ship web --apply-edits"+urgently)
	omits(t, s.exits(t, 0, "dona ship web --apply-edits"+urgently, "nothing changed"), "not live")
	s.sh(t, "cp saved.env /etc/dona/web.env")
}

func (s plainSite) stoppedProxy(t *testing.T) {
	s.exits(t, 0, "systemctl stop dona-proxy.socket dona-proxy; dona ship web v5"+urgently, "warning", "connection refused")
	s.exits(t, 1, "dona ship web v5", "connection refused", "nothing was rolled back")
	s.exits(t, 0, "systemctl start dona-proxy.socket dona-proxy; dona ship web v5", "nothing changed")
	s.shows(t, "v5 old-key -")

	s.build(t, "api", `sed -i 's|"/": "<h1>Home</h1>", ||' serve`)
	s.exits(t, 0, "dona apply -f - <<<'{service: web, rollout: {auto: true, rehearse: false, explore: none}}'; dona ship web api"+urgently, "returned status 404")
}
