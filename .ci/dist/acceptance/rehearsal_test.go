//go:build linux && systemd

package acceptance

import "testing"

// djangoSite accepts only its own host name, and only HTTPS. Like the server of a single-page
// application, it responds to unknown paths with its page.
const djangoSite = `import os
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import re_path

settings.configure(
    SECRET_KEY="test", ROOT_URLCONF=__name__, ALLOWED_HOSTS=["example.com"],
    SECURE_SSL_REDIRECT=True, SECURE_PROXY_SSL_HEADER=("HTTP_X_FORWARDED_PROTO", "https"),
    MIDDLEWARE=["django.middleware.security.SecurityMiddleware", "django.middleware.common.CommonMiddleware"],
)

def serve(request):
    if request.path == "/assets/app.js" and os.path.exists("assets/app.js"):
        return HttpResponse(open("assets/app.js"), content_type="text/javascript")
    return HttpResponse('<script src="/assets/app.js"></script>')

urlpatterns = [re_path("", serve)]
app = get_wsgi_application()
`

// rehearsal replaces the application with djangoSite, and releases that without any visitor. By
// now the host is open to other machines, and the application has a loopback address.
func (w *website) rehearsal(t *testing.T) {
	m := w.first
	for _, version := range []string{"django", "no-assets", "fixed"} {
		m.write(t, "/srv/web/"+version+"/app.py", djangoSite)
		if version != "no-assets" {
			m.write(t, "/srv/web/"+version+"/assets/app.js", "start()")
		}
	}
	w.second.sh(t, "systemctl disable --now web@v4")
	m.sh(t, "systemctl disable --now web@v4; systemctl enable --now web@django")
	m.await(t, "v4 -> django", "dona", "rollout", "report", "web")
	m.sh(t, "dona rollout promote web --all")

	m.fails(t, "systemctl enable --now web@no-assets; dona rollout watch web --variant no-assets",
		"GET / on no-assets loads /assets/app.js, which returns HTML; it works on django")
	m.sh(t, "systemctl enable --now web@fixed")
	m.await(t, "no difference on 1 page", "dona", "rollout", "report", "web", "--variant", "fixed")
}
