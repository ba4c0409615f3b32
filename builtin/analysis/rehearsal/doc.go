// Package rehearsal is the analysis plugin that requests the same pages from stable and the canary
// before any visitor reaches the canary. A difference is a property that stable has, and that an
// endpoint of the canary lacks on every attempt. Values never decide that.
//
// Package discover finds the pages, fetch requests them, markup reads each into a document, rules
// compares two views of any page, and report has the result. This package schedules them, as
// run.compareAll shows. A page's way is the same at any depth:
//
//  1. The siteMap learns of it from a link or a sitemap, unless it is listed or remembered.
//  2. The crawl requests it once. Listed, remembered and representative pages skip this step.
//  3. The comparer collects what rules.Compare needs, and calls it.
//  4. The confirmation repeats that until a loss has lasted, or has gone.
//  5. ledger.settle gives it its outcome, and findings notes what else has changed.
//  6. The summary writes the reply and the report.
package rehearsal
