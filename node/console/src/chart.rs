//! Steps and labels for the axes of charts.
