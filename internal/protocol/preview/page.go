package preview

import "html"

// LinkPage returns the page at [Path]. Its script exchanges the fragment for the cookie, and
// opens the site.
func LinkPage() string {
	return page("Opening the preview. This requires JavaScript.", "../") + `<script>
async function enter() {
  const token = location.hash.slice(1);
  history.replaceState(null, "", location.pathname);
  if (!navigator.cookieEnabled) throw new Error("cookies are disabled");
  const response = await fetch(location.href, { headers: { "` + Header + `": token }, cache: "no-store" });
  if (!response.headers.has("` + Header + `")) throw new Error("a server without previews responded");
  if (response.status !== 204) throw new Error((await response.text()).trim());
  location.replace("../");
}
function showError(error) {
  document.querySelector("p").textContent = "Cannot show the preview: " + error.message + ".";
}
onhashchange = () => enter().catch(showError);
onhashchange();
</script>
`
}

// ErrorPage returns the page that a browser gets instead of the canary's.
func ErrorPage(cause string) string { return page("Cannot show the preview: "+cause+".", "") }

func page(text, exitPath string) string {
	return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<meta name="robots" content="noindex">
<link rel="icon" href="data:,">
<title>Preview</title>
<body style="font: 1.1rem/1.5 system-ui; max-width: 36rem; margin: 4rem auto; padding: 0 1rem">
<h1>Preview</h1>
<p>` + html.EscapeString(text) + `</p>
<p><a href="` + exitPath + "?" + ExitQuery + `">Leave the preview and return to the site</a></p>
`
}
