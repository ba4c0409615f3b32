package safepath

import (
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
)

// linkActions often name a link that changes something. They are common words, so they count only
// at the start of a short name, as in /cart/add/7, ?add-to-cart=7 and ?do=vote.
var linkActions = []string{
	"add", "buy", "create", "dislike", "downvote", "edit", "export", "favorite", "flag", "follow", "like", "mark", "rate", "set",
	"star", "subscribe", "switch", "unfollow", "unlike", "update", "upvote", "vote",
}

// downloads are the extensions of files that may be large, and are not pages.
var downloads = []string{
	".7z", ".apk", ".avif", ".bundle", ".bz2", ".csv", ".deb", ".dmg", ".docx", ".epub", ".exe", ".gif", ".gz", ".iso", ".jpeg", ".jpg", ".mov",
	".mp3", ".mp4", ".pdf", ".png", ".rpm", ".svg", ".tar", ".tgz", ".webm", ".webp", ".xlsx", ".xz", ".zip",
}

// SafeLink is Safe and SafeQuery for a URL that no visitor may ever have requested.
func SafeLink(u *url.URL, exclude []string) bool {
	names := strings.Split(u.Path+"/"+u.Fragment, "/")
	for key, values := range u.Query() {
		names = append(append(names, key), values...)
	}
	isSafe := Safe(u.Path, exclude) && SafeQuery(u.RawQuery) && !NamesAction(u.Fragment)
	return isSafe && IsPage(u) && !slices.ContainsFunc(names, startsWithAction)
}

// IsPage is false for a download, and for a URL that is too long.
func IsPage(u *url.URL) bool {
	return len(u.String()) <= MaxURLLen && !slices.Contains(downloads, strings.ToLower(path.Ext(u.Path)))
}

// number matches digits that are not part of a word or of an escape.
var number = regexp.MustCompile(`(^|[^%[:alnum:]])\d+\b`)

// SafePublicLink is SafeLink for a link that every visitor sees, in which a number is no secret.
func SafePublicLink(u *url.URL) bool {
	if SafeLink(u, nil) {
		return true
	}
	plain := *u
	plain.Path = number.ReplaceAllString(u.Path, "${1}0")
	plain.RawQuery = number.ReplaceAllString(u.RawQuery, "${1}0")
	return SafeLink(&plain, nil)
}

func startsWithAction(name string) bool {
	const maxWords = 3 // more are a title
	all := words(strings.TrimSuffix(name, path.Ext(name)))
	return len(all) > 0 && len(all) <= maxWords && slices.Contains(linkActions, all[0])
}
