// Continues logins, and leads bookmarks and links from other sites to the session.

document.getElementById("continue")?.click();

// The session's cookie is only sent below the session's path, and not for a link on another site. Unlike cookies,
// localStorage is private to this port.
async function followSession() {
  const home = document.querySelector("a.brand").pathname;
  const root = home.replace(/(\/~[^/]*)?\/?$/, "");
  const key = `session ${root}`;
  if (document.querySelector("header nav")) return localStorage.setItem(key, home);
  const known = localStorage.getItem(key);
  const page = location.pathname.slice(root.length).replace(/^\/~[^/]*/, "");
  if (!known || !("needsLogin" in document.body.dataset) || ["/login", "/oauth"].includes(page)) return;
  const target = known + page + location.search;
  const response = await fetch(target, { method: "HEAD" }).catch(() => null);
  if (response?.status === 401) localStorage.removeItem(key);
  else if (response) location.replace(target);
}

followSession();
