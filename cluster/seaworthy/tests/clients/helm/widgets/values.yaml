# The size of each widget.
widgets: {small: 1}
