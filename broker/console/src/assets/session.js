// Continues logins, and leads bookmarks to the session.

document.getElementById("continue")?.click();

// The session's cookie is only sent below the session's path. Unlike cookies, localStorage is private to this port.
function followSession() {
  const [, root, page] = location.pathname.match(/^(\/console(?:\/~[^/]*)?)(.*)$/);
  if (document.querySelector("header nav")) return localStorage.setItem("session", root);
  const known = localStorage.getItem("session");
  if (!known || !("needsLogin" in document.body.dataset) || ["/login", "/oauth"].includes(page)) return;
  if (known === root) localStorage.removeItem("session");
  else location.replace(known + page + location.search);
}

followSession();
