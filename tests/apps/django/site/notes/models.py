from django.conf import settings
from django.db import models


class Note(models.Model):
    worker_version = models.IntegerField(null=True)


for number in range(settings.VERSION):
    Note.add_to_class(f"column{number}", models.IntegerField(null=True))
