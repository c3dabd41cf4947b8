// Some pages link to repository files outside docs/, which the built book does not contain.
// Show the file's path in place of a dead link.
for (const link of document.querySelectorAll("main a[href^='../']")) {
  const target = link.getAttribute("href");
  const outside = `${path_to_root}../`;
  if (!target.startsWith(outside)) continue;
  const path = document.createElement("code");
  path.textContent = target.slice(outside.length).replace(/#.*/, "").replace(/\.html$/, ".md");
  if (link.textContent === path.textContent) link.replaceWith(path);
  else link.replaceWith(...link.childNodes, " (", path, ")");
}
