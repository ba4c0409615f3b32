package safepath

import (
	"net/url"
	"regexp"
)

var (
	// belowRecord matches a path that continues after a record's ID. That is how applications name an
	// action on the record, in any language: /tasks/7/done, /notes/7/loeschen.
	belowRecord = regexp.MustCompile(`/\d+/+[^/]`)
	// date matches the year, month and day of a path such as /blog/2027/01/title, which are no IDs.
	date = regexp.MustCompile(`/(19|20)\d\d/(0?[1-9]|1[0-2])(/\d\d?)?(/|$)`)
	// apiVersion matches a number that is no ID either, as in /api/2/items.
	apiVersion = regexp.MustCompile(`/api/\d/`)
)

// SafeToRemember reports whether a rehearsal may repeat a URL that visitors have requested. That they
// have is no sign of safety, because they also click the links that change data.
func SafeToRemember(u *url.URL) bool {
	withIDs := apiVersion.ReplaceAllString(date.ReplaceAllString(u.Path, "/date/"), "/api/")
	return SafeLink(u, nil) && !belowRecord.MatchString(withIDs)
}
