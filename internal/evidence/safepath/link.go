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
	return len(u.String()) <= MaxURLLen && !IsDownload(u.Path)
}

// IsDownload reports whether a path has the extension of a file that is not a page.
func IsDownload(urlPath string) bool {
	extension := path.Ext(urlPath)
	return extension != "" && slices.Contains(downloads, strings.ToLower(extension))
}

// SafeDownload is SafePublicLink for a file, whose name may have a version or a hash.
func SafeDownload(u *url.URL) bool {
	directory, name := path.Split(u.Path)
	return !isAction(name) && !startsWithAction(name) && SafePublicLink(&url.URL{Path: directory, RawQuery: u.RawQuery})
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

// SafeInSitemap is for a URL that a site offers to search engines. Its path may have any word in a
// title, as in /blog/how-to-delete, but must not end with an action. Its query must have no token.
func SafeInSitemap(u *url.URL) bool {
	query, err := url.ParseQuery(number.ReplaceAllString(u.RawQuery, "${1}0"))
	if err != nil || isAction(path.Base(u.Path)) {
		return false
	}
	for key, values := range query {
		namesSecret := hasWord(key, secretKeys) || unsafeText(key)
		selectsAction := hasWord(key, []string{"action"}) && slices.ContainsFunc(values, mayAct)
		hasUnsafeValue := slices.ContainsFunc(values, hasToken) || slices.ContainsFunc(values, isAction)
		if namesSecret || selectsAction || hasUnsafeValue {
			return false
		}
	}
	return true
}

// isAction reports whether a name is nothing but an action, such as delete, log-out or cron.php.
func isAction(name string) bool {
	word := strings.Join(words(strings.TrimSuffix(name, path.Ext(name))), "")
	return word == "cron" || slices.Contains(slices.Concat(actionWords, actionParts, linkActions), word)
}
