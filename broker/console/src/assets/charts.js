
// Shows the time and the value of the point of a chart that is nearest to the pointer.
if (document.getElementById("charts")) {
  const charts = document.getElementById("charts");
  let pointer = null;

  const show = () => {
    for (const path of charts.querySelectorAll("path")) path.removeAttribute("d");
    for (const label of charts.querySelectorAll(".reading")) label.hidden = true;
    const chart = pointer && document.elementFromPoint(pointer.x, pointer.y)?.closest("[data-readings]");
    if (!chart) return;
    const [box, readings] = [chart.getBoundingClientRect(), chart.dataset.readings.split("|")];
    const points = [...chart.querySelector("polyline").points];
    const { width, height } = chart.viewBox.baseVal;
    const distance = (point) => Math.abs((point.x / width) * box.width + box.left - pointer.x);
    const nearest = points.reduce((best, point) => (distance(point) < distance(best) ? point : best));
    chart.querySelector(".cursor").setAttribute("d", `M${nearest.x},0V${height}`);
    chart.querySelector(".dot").setAttribute("d", `M${nearest.x},${nearest.y}h0`);
    // The line has one more point, which extends the last value to the edge.
    const reading = readings[points.indexOf(nearest)] ?? readings.at(-1);
    const label = Object.assign(chart.nextElementSibling, { hidden: false, textContent: reading.replace(" ", " UTC · ") });
    const centred = (nearest.x / width) * box.width - label.offsetWidth / 2;
    const inset = box.left - label.offsetParent.getBoundingClientRect().left;
    label.style.left = `${inset + Math.max(0, Math.min(centred, box.width - label.offsetWidth))}px`;
  };

  const follow = (event) => {
    // A finger leaves when it is lifted, and has covered the value until then.
    if (event.type === "pointerleave" && event.pointerType === "touch") return;
    pointer = event.type === "pointerleave" ? null : { x: event.clientX, y: event.clientY };
    show();
  };
  for (const type of ["pointerdown", "pointermove", "pointerleave"]) charts.addEventListener(type, follow);
  document.addEventListener("refreshed", show);
}
