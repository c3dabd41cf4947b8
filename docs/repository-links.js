// Some pages link to repository files outside docs/, which the built book does not contain. Those
// links lead to `git-repository-url`, which the book workflow sets. A local build has no such URL,
// and shows the file's path in place of a dead link.
const repository = document.querySelector("a[title='Git repository']")?.href;
for (const link of document.querySelectorAll("main a[href^='../']")) {
  const target = link.getAttribute("href");
  const outside = `${path_to_root}../`;
  if (!target.startsWith(outside)) continue;
  const file = target.slice(outside.length).replace(/\.html(?=#|$)/, ".md");
  if (repository) {
    link.href = `${repository}/blob/main/${file}`;
    continue;
  }
  const path = document.createElement("code");
  path.textContent = file.replace(/#.*/, "");
  if (link.textContent === path.textContent) link.replaceWith(path);
  else link.replaceWith(...link.childNodes, " (", path, ")");
}
