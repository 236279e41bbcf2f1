// Continues a login, and redirects bookmarks and links from other sites to the current session.

document.getElementById("continue")?.click();

// The browser sends the session's cookie only below the session's path, and not when it follows a link from another site.
// So the path is remembered in localStorage, which, unlike a cookie, is private to this port.
async function followSession() {
  const home = document.querySelector("a.brand").pathname;
  const root = home.replace(/(\/~[^/]*)?\/?$/, "");
  const key = `session ${root}`;

  const isLoggedIn = document.querySelector("header nav") !== null;
  if (isLoggedIn) {
    localStorage.setItem(key, home);
    return;
  }

  const sessionPath = localStorage.getItem(key);
  const page = location.pathname.slice(root.length).replace(/^\/~[^/]*/, "");
  if (!sessionPath || !("needsLogin" in document.body.dataset) || ["/login", "/oauth"].includes(page)) return;

  // The remembered session may have ended, so it is tried before the browser is sent to it.
  const target = sessionPath + page + location.search;
  const response = await fetch(target, { method: "HEAD" }).catch(() => null);
  if (!response) return;
  if (response.status === 401) localStorage.removeItem(key);
  else location.replace(target);
}

followSession();
