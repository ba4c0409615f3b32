package rules

import (
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
)

// brokenFile returns the loss for the canary's first broken file that counts.
func brokenFile(p Pair, files []fetch.CheckedFile, counts func(fetch.CheckedFile) bool) *Loss {
	for _, f := range files {
		if !f.IsBroken() || p.Site.Tolerates(f.Path) || !counts(f) {
			continue
		}
		found := &Loss{Symptom: comparison.LostAsset, What: f.Describe(), IsFile: true}
		if !p.Stable.Succeeded() {
			found.Stable = p.Stable.Describe()
		}
		return found
	}
	return nil
}

// lostFileThatWorked finds a script, style sheet, image or download that stable serves, and that the
// canary still uses but fails.
func lostFileThatWorked(p Pair) *Loss {
	return brokenFile(p, p.Canary.Loaded.Files, func(f fetch.CheckedFile) bool { return p.Stable.Loaded.Serves(f.Path) })
}

// lostCode finds a script or a style sheet that fails under a new name, as after a build. It ignores
// the directories in which stable has a broken one too, because another server may provide those.
func lostCode(p Pair) *Loss {
	before := &p.Stable.Loaded
	return brokenFile(p, p.Canary.Loaded.Broken, func(f fetch.CheckedFile) bool {
		isAlike := func(old fetch.CheckedFile) bool {
			return discover.TopDirectory(old.Path) == discover.TopDirectory(f.Path)
		}
		failedBefore := func(old fetch.CheckedFile) bool { return old.Path == f.Path && old.IsBroken() && p.Stable.Uses(f.Path) }
		isOldFault := slices.ContainsFunc(before.Broken, isAlike) || slices.ContainsFunc(before.Others, failedBefore)
		switch {
		case isOldFault, p.Site.IsServedElsewhere(f.Path):
			return false
		case before.Working > 0:
			return true
		}
		hadNoCode := len(before.Broken) == 0 && !before.RateLimited
		isFirstScript := p.Canary.Explored && f.IsScript() && hadNoCode
		return isFirstScript && p.Site.mustServe(f.Path)
	})
}

// addedPageLacksScript does not apply where another server may provide the script.
func addedPageLacksScript(p Pair) *Loss {
	if p.Site.MayHaveFrontServer {
		return nil
	}
	return brokenFile(p, p.Canary.BrokenFiles(), func(f fetch.CheckedFile) bool { return f.IsScript() && !p.Site.IsServedElsewhere(f.Path) })
}

// lostAllImages finds images that fail under new names, as with a wrong prefix.
func lostAllImages(stable, canary *fetch.View) *Loss {
	if working, _ := stable.CountImages(); working == 0 || !canary.LacksAllImages() {
		return nil
	}
	isNew := func(f fetch.CheckedFile) bool {
		isAlike := func(old fetch.CheckedFile) bool {
			return old.IsBroken() && discover.TopDirectory(old.Path) == discover.TopDirectory(f.Path)
		}
		return f.Kind == markup.Image && !stable.Uses(f.Path) && !slices.ContainsFunc(stable.Loaded.Files, isAlike)
	}
	return brokenFile(Pair{Stable: stable}, canary.Loaded.Files, isNew)
}

// lostAllAssets finds a server's own page, such as a directory listing, in place of an application.
// A page that has grown may have inlined its assets, and one that keeps its text may need no script.
func lostAllAssets(stable, canary *fetch.View) *Loss {
	const inlinedSize = 8 << 10
	hadScripts := stable.Loaded.Working > 0 && slices.ContainsFunc(stable.Assets, fetch.Asset.IsScript)
	mayHaveAssets := len(canary.Assets) > 0 || canary.Size > stable.Size+inlinedSize
	if !hadScripts || mayHaveAssets || isOtherPage(stable, canary) {
		return nil
	}
	hadStyles := slices.ContainsFunc(stable.Assets, func(a fetch.Asset) bool { return !a.IsScript() })
	keepsText := showsText(stable) && stable.Text.IsMostlyIn(canary.Text)
	if keepsText && !hadStyles {
		return nil
	}
	return &Loss{
		Symptom: comparison.LostAsset, What: "loads no script or style sheet", Stable: fmt.Sprintf("loads %d", len(stable.Assets)),
		LostContent: !keepsText,
	}
}
