from django.urls import path

from shop import views

urlpatterns = [path("orders/<customer>/<product>", views.order)]
